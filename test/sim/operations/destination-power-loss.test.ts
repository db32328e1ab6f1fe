/**
 * A destination loses power after it has resumed the VM, and before it has recorded or reported
 * that. The operator follows "A VM stays frozen" in docs/how-to/recovery.md.
 */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { domainXml } from '../../../sim/hypervisor/libvirt/definition.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Command } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { withDisk } from '../../../sim/operations/site/catalog.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { DestinationStateMachine } from '../../../src/protocols/migration/destination.ts';
import { playStory, untilVmsRun } from './story.ts';

interface Outage {
  readonly vm: string;
  readonly from: SimHost;
  readonly to: SimHost;
  /** The image that the VM last wrote to, on `to`. */
  readonly path: string;
}

function play(features: readonly Feature[], story: (op: Operator) => Script): void {
  const result = playStory({ features: ['fencing', ...features] }, function* (op) {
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

function migration(vm: string, to: SimHost): Command {
  return { type: 'migrate', vm, options: { to: to.name, disks: 'auto' } };
}

function* losePowerAfterResume(op: Operator, vm: string, offSec = 2): Script<Outage> {
  const from = op.hostOf(vm) ?? assert.fail('the VM runs');
  const to = op.site.world.hostAt(from.index + 1);
  // The destination then has an image that is marked as outdated, which the copy reuses.
  yield* succeed(op, from, migration(vm, to));
  yield* succeed(op, to, migration(vm, from));
  op.begin(from, migration(vm, to), () => {});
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
  yield* op.sleep(15);
  assert.equal(op.listed(from, vm)?.state, 'outcomeUnknown');
  assert.equal(op.site.copies.of(vm).length, 1);
  return { vm, from, to, path: image.path };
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

for (const [kind, features] of [
  ['plain QEMU', []],
  ['domain', ['domains']],
] as const) {
  it(`a ${kind} with a shared disk starts once its frozen copy is discarded`, () => {
    play(['sharedDisk', ...features], function* (op) {
      const outage = yield* losePowerAfterResume(op, 'db');
      yield* discardFrozenCopy(op, outage);
      yield* start(op, outage);
    });
  });

  it(`a ${kind} with a copied disk starts only once the operator has named the copy`, () => {
    play(['localDisk', ...features], function* (op) {
      const outage = yield* losePowerAfterResume(op, 'files');
      const { vm, from, to } = outage;
      yield* discardFrozenCopy(op, outage);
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

it('a failover leaves the frozen copy to the operator if the destination stays dead', () => {
  play(['sharedDisk'], function* (op) {
    const outage = yield* losePowerAfterResume(op, 'db', 100);
    const log = () => op.site.agents.node(outage.from)?.vms.knowledge.log();
    while (!log()?.wantedVmStates.startObstacleByVm.has('db')) yield* op.sleep(1);
    yield* discardFrozenCopy(op, outage);
    yield* start(op, outage);
  });
});

it("a restarted destination ignores an acknowledgement of its earlier agent's bytes", (t) => {
  const step = t.mock.method(DestinationStateMachine.prototype, 'step');
  play(['localDisk', 'domains'], function* (op) {
    yield* losePowerAfterResume(op, 'files');
  });
  const failures = step.mock.calls.flatMap(({ arguments: [input] }) =>
    input.type === 'incomingFailed' ? input.error.message : [],
  );
  assert.doesNotMatch(failures.join(), /protocol error/);
});
