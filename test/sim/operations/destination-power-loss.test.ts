/**
 * A destination loses power after it has resumed the VM, and before it has recorded or reported
 * that. See "A VM stays frozen" in docs/how-to/recovery.md.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { domainXml } from '../../../sim/hypervisor/libvirt/definition.ts';
import type { SimHost } from '../../../sim/index.ts';
import { rebootDestination } from '../../../sim/operations/ending/epilogue/switchover.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Command } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { withDisk } from '../../../sim/operations/site/catalog.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { VmRunReporter } from '../../../src/actors/node/custody/run-reports.ts';
import { DestinationStateMachine } from '../../../src/protocols/migration/destination.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { playStory, untilVmsRun } from './story.ts';

interface Outage {
  readonly vm: string;
  readonly from: SimHost;
  readonly to: SimHost;
  /** The image that the VM last wrote to, on `to`. */
  readonly path: string;
  /** The error of `migrate`: empty after a success, and null while it waits. */
  readonly ending: () => string | null;
}

function play(
  features: readonly Feature[],
  story: (op: Operator) => Script,
  base: readonly Feature[] = ['fencing'],
): void {
  const result = playStory({ features: [...base, ...features] }, function* (op) {
    yield* untilVmsRun(op);
    yield* story(op);
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

function* succeed(op: Operator, host: SimHost, command: Command): Script {
  assert.equal(errorTextOf(yield* op.run(host, command)), '');
  yield* op.sleep(0.5);
}

function migration(vm: string, to: SimHost, diskChoices = {}): Command {
  return { type: 'migrate', vm, options: { to: to.name, disks: 'auto', diskChoices } };
}

function* losePowerAfterResume(
  op: Operator,
  vm: string,
  { offSec = 2, diskChoices = {} } = {},
): Script<Outage> {
  const from = op.hostOf(vm) ?? assert.fail('the VM runs');
  const to = op.site.world.hostAt(from.index + 1);
  // The destination then has an image that is marked as outdated, which the copy reuses.
  yield* succeed(op, from, migration(vm, to));
  yield* succeed(op, to, migration(vm, from));
  let ending: string | null = null;
  op.begin(from, migration(vm, to, diskChoices), (outcome) => {
    ending = errorTextOf(outcome);
  });
  const arrived = () => op.site.copies.on(to).find(({ process }) => process.vm === vm)?.process;
  while (arrived() === undefined) yield* op.sleep(0.001);
  while (!arrived()?.isExecuting) yield* op.sleep(0.00002);
  const process = arrived() ?? assert.fail();
  const [image = assert.fail('the VM has a disk')] = process.block.images;
  // With a write here, the checker `last-write` fails a boot from the source's image.
  const { version } = image;
  Object.assign(process, { operationUs: 1 });
  yield* op.sleep(0.00002);
  process.catchUp();
  assert.ok(image.version > version);
  op.site.machine(to).powerOff(offSec * SECOND_US, true);
  return { vm, from, to, path: image.path, ending: () => ending };
}

function* discardFrozenCopy(op: Operator, { vm, from, to }: Outage): Script {
  const claimed = yield* op.run(from, { type: 'claim', vm, from: to.name });
  assert.ok(claimed.ok && claimed.value.isCopyUndecided);
  yield* op.sleep(0.5);
  yield* succeed(op, from, { type: 'claim', vm, discardCopy: true });
  assert.equal(op.site.copies.of(vm).length, 0);
}

function* nameCopiedDisk(op: Operator, { vm, from, to, path }: Outage): Script {
  const { spec, domain } = op.site.vms.find(({ name }) => name === vm) ?? assert.fail();
  assert.ok(spec.kind === 'qemu');
  yield* succeed(op, from, { type: 'alreadyOff', vm });
  if (domain === undefined) {
    const current = { ...withDisk(spec, { path, format: 'raw' }, false), disksAreCurrent: true };
    return yield* succeed(op, to, { type: 'define', vm, spec: current });
  }
  op.site.libvirt?.on(to).daemon.define(domainXml({ ...domain, disk: path }));
  yield* succeed(op, to, { type: 'adoptDomain', options: { name: vm, disksAreCurrent: true } });
}

function* start(op: Operator, { vm, from, path }: Outage): Script {
  yield* succeed(op, from, { type: 'start', vm });
  const { process } = op.site.copies.of(vm)[0] ?? assert.fail('the VM has a process');
  assert.ok(process.isExecuting);
  assert.equal(process.block.images[0]?.path, path);
}

function* enableAutostart(op: Operator, vm: string): Script {
  const { spec, domain } = op.site.vms.find(({ name }) => name === vm) ?? assert.fail();
  assert.equal(domain, undefined);
  const host = op.hostOf(vm) ?? assert.fail();
  yield* succeed(op, host, { type: 'define', vm, spec, autostart: true });
}

/** Only a VM that can fail over restarts without autostart. */
function* expectBootOnDestination(op: Operator, outage: Outage): Script {
  yield* op.sleep(15);
  if (outage.vm === 'files') yield* start(op, outage);
  assertRunsOnlyOnDestination(op, outage);
}

function assertMigrationFailed({ ending }: Outage): void {
  assert.match(ending() ?? 'it still waits', /which never|was killed/);
}

function assertRunsOnlyOnDestination(op: Operator, outage: Outage): void {
  const { vm, to, path } = outage;
  assertMigrationFailed(outage);
  const copies = op.site.copies.of(vm).map(({ process }) => process);
  assert.deepEqual(
    copies.map(({ host, isExecuting, block }) => [host, isExecuting, block.images[0]?.path]),
    [[to.name, true, path]],
  );
}

function* expectFrozen(op: Operator, { vm, from }: Pick<Outage, 'vm' | 'from'>): Script {
  yield* op.sleep(15);
  assert.equal(op.listed(from, vm)?.state, 'outcomeUnknown');
  assert.equal(op.site.copies.of(vm).length, 1);
}

/** Cuts the host's power once it has stored or removed the first record under `key`. */
function* losePowerAtRecord(op: Operator, host: SimHost, change: string, key: string): Script {
  const { journal, world } = op.site;
  let isDue = true;
  journal.on('record', (at, step) => {
    if (!isDue || at !== host || step.stage !== 'done') return;
    if (step.change !== change || !step.key.startsWith(key)) return;
    isDue = false;
    world.schedule(world.nowUs, 'fault', host.name, null, () =>
      op.site.machine(host).powerOff(SECOND_US, true),
    );
  });
  for (let polls = 0; isDue && polls < 200; polls += 1) yield* op.sleep(0.1);
  assert.equal(isDue, false);
}

for (const [kind, features] of [
  ['plain QEMU', []],
  ['domain', ['domains']],
] as const) {
  for (const [disk, feature, vm] of [
    ['shared', 'sharedDisk', 'db'],
    ['copied', 'localDisk', 'files'],
  ] as const) {
    it(`a ${kind} with a ${disk} disk boots on its rebooted destination`, (t) => {
      const step = t.mock.method(DestinationStateMachine.prototype, 'step');
      play([feature, ...features], function* (op) {
        const outage = yield* losePowerAfterResume(op, vm);
        yield* expectBootOnDestination(op, outage);
        yield* succeed(op, outage.to, migration(vm, outage.from));
      });
      // The source may still acknowledge bytes that the destination's earlier agent sent.
      const failures = step.mock.calls.flatMap(({ arguments: [input] }) =>
        input.type === 'incomingFailed' ? input.error.message : [],
      );
      assert.doesNotMatch(failures.join(), /protocol error/);
    });
  }

  it(`a restarted destination marks the copies as current before it resumes a ${kind}`, () => {
    play(['localDisk', ...features], function* (op) {
      const vm = 'files';
      const from = op.hostOf(vm) ?? assert.fail();
      const to = op.site.world.hostAt(from.index + 1);
      op.begin(from, migration(vm, to), () => {});
      while (op.site.agents.node(to)?.ownership.get(vm)?.owner !== to.name)
        yield* op.sleep(0.00002);
      op.site.machine(to).stopAgent(1000);
      const { process } =
        op.site.copies.on(to).find((copy) => copy.process.vm === vm) ?? assert.fail();
      while (!process.isExecuting) yield* op.sleep(0.00002);
      op.site.machine(to).powerOff(2 * SECOND_US, true);
      yield* op.sleep(15);
      yield* succeed(op, to, { type: 'start', vm });
    });
  });

  for (const agent of ['running', 'restarted']) {
    it(`a claim on a ${agent} agent does not resume a ${kind} whose disk the log lacks`, (t) => {
      const { receive } = VmRunReporter.prototype;
      t.mock.method(
        VmRunReporter.prototype,
        'receive',
        function (this: VmRunReporter, ...[message, context]: Parameters<typeof receive>) {
          const noImages = message.type === 'imagesRead' && { outcome: succeeded([]) };
          receive.call(this, { ...message, ...noImages }, context);
        },
      );
      play(
        ['sharedDisk', ...features],
        function* (op) {
          const outage = yield* losePowerAfterResume(op, 'db', { offSec: 100 });
          if (agent === 'restarted') op.site.machine(outage.from).stopAgent(SECOND_US);
          yield* expectFrozen(op, outage);
          yield* discardFrozenCopy(op, outage);
        },
        [],
      );
    });
  }

  it(`a claimed ${kind} with a copied disk starts only once the operator has named the copy`, () => {
    play(['localDisk', ...features], function* (op) {
      const outage = yield* losePowerAfterResume(op, 'files', { offSec: 100 });
      const { vm, from, to } = outage;
      yield* expectFrozen(op, outage);
      yield* discardFrozenCopy(op, outage);
      op.site.machine(to).endOutageEarly();
      yield* op.sleep(10);
      for (const { name: host } of [from, to]) {
        const refusal = yield* op.run(from, { type: 'start', vm, host });
        assert.match(errorTextOf(refusal), /--disks-are-current/);
        assert.match(errorTextOf(refusal), new RegExp(`current disks .* are on "${to.name}"`));
      }
      yield* nameCopiedDisk(op, outage);
      yield* start(op, outage);
      assert.equal(op.hostOf(vm)?.name, to.name);
      yield* succeed(op, to, migration(vm, from));
    });
  });
}

for (const [change, key] of [
  ['put', 'guest/files'],
  ['remove', 'arrival/'],
  ['put', 'lost/files'],
  ['remove', 'guest/files'],
] as const) {
  it(`autostart boots the copy after a second power loss at "${change} ${key}"`, () => {
    play(['localDisk'], function* (op) {
      yield* enableAutostart(op, 'files');
      const outage = yield* losePowerAfterResume(op, 'files');
      yield* losePowerAtRecord(op, outage.to, change, key);
      yield* op.sleep(15);
      assertRunsOnlyOnDestination(op, outage);
    });
  });
}

it('a VM with a copied disk boots on its rebooted destination under PBFT', () => {
  play(
    ['localDisk', 'pbft'],
    function* (op) {
      yield* expectBootOnDestination(op, yield* losePowerAfterResume(op, 'files'));
    },
    [],
  );
});

it('a migration fails if the first claim discards its frozen copy', () => {
  play(['sharedDisk'], function* (op) {
    const outage = yield* losePowerAfterResume(op, 'db', { offSec: 100 });
    const { vm, from, to } = outage;
    yield* expectFrozen(op, outage);
    yield* succeed(op, from, { type: 'claim', vm, from: to.name, discardCopy: true });
    assertMigrationFailed(outage);
  });
});

it('a source whose agent missed the boot never resumes its frozen copy', () => {
  play(
    ['localDisk'],
    function* (op) {
      const outage = yield* losePowerAfterResume(op, 'files');
      const { vm, from, to } = outage;
      op.site.machine(from).stopAgent(100 * SECOND_US);
      yield* op.sleep(10);
      yield* succeed(op, to, { type: 'start', vm });
      assert.equal(op.site.copies.of(vm).length, 2);
      op.site.machine(to).powerOff(100 * SECOND_US, false);
      op.site.machine(from).endOutageEarly();
      while (!op.agents.includes(from)) yield* op.sleep(0.001);
      yield* op.run(from, { type: 'claim', vm, from: to.name, resumeCopy: true });
      yield* op.sleep(5);
      assert.equal(op.site.copies.of(vm).length, 0);
    },
    [],
  );
});

it('a domain whose copy has another path stays frozen, because no definition names it', () => {
  play(['localDisk', 'domains'], function* (op) {
    const diskChoices = { vda: '/images/elsewhere.raw' };
    yield* expectFrozen(op, yield* losePowerAfterResume(op, 'files', { diskChoices }));
  });
});

for (const [vm, why] of [
  ['files', 'whose copies were not yet in use'],
  ['cache', 'without a disk'],
] as const) {
  it(`a claim still resumes the memory of a VM ${why}`, () => {
    play(['localDisk'], function* (op) {
      const from = op.hostOf(vm) ?? assert.fail();
      const to = op.site.world.hostAt(from.index + 1);
      const { process } = op.site.copies.of(vm)[0] ?? assert.fail();
      op.begin(from, migration(vm, to), () => {});
      while (op.site.agents.node(to)?.ownership.get(vm)?.owner !== to.name)
        yield* op.sleep(0.00002);
      op.site.machine(to).powerOff(2 * SECOND_US, true);
      yield* expectFrozen(op, { vm, from });
      yield* succeed(op, from, { type: 'claim', vm, from: to.name, resumeCopy: vm === 'files' });
      assert.ok(process.isExecuting);
    });
  });
}

it("the scenario's epilogue reaches a destination that reboots in the switchover", () => {
  play(['localDisk'], function* (op) {
    const faults: string[] = [];
    op.site.journal.on('event', (_, { event }) => {
      if (event.type === 'fault') faults.push(event.error.message);
    });
    yield* rebootDestination(op);
    assert.match(faults.join(), /just after it had migrated there/);
  });
});

it('a failover leaves the frozen copy to the operator if the destination stays dead', () => {
  play(['sharedDisk'], function* (op) {
    const outage = yield* losePowerAfterResume(op, 'db', { offSec: 100 });
    yield* expectFrozen(op, outage);
    const log = () => op.site.agents.node(outage.from)?.vms.knowledge.log();
    while (!log()?.wantedVmStates.startObstacleByVm.has('db')) yield* op.sleep(1);
    assert.equal(
      log()?.wantedVmStates.startObstacleByVm.get('db'),
      `a migration of "db" has left a frozen copy on "${outage.from.name}". See what it waits for, and how to claim the VM if its destination is dead, by running on ${outage.from.name}: dwcp migrations`,
    );
    yield* discardFrozenCopy(op, outage);
    yield* start(op, outage);
  });
});
