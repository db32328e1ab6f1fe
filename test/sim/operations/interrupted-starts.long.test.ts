/** A host loses power, or its agent dies, at each step of a start. No operator helps afterwards. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { SimHost } from '../../../sim/index.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { backUp, replaceDirectory } from '../../../sim/operations/site/data-directory.ts';
import type { Backup } from '../../../sim/operations/site/site.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { virshStart } from '../../../sim/operations/tasks/virsh.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';
const KINDS = ['plain QEMU', 'domain'] as const;

type Story = (op: Operator, host: SimHost) => Script;
type Fault = (op: Operator, host: SimHost) => void;

const losePower: Fault = ({ site }, host) => site.machine(host).powerOff(SECOND_US, false);
const killAgent: Fault = ({ site }, host) => site.machine(host).stopAgent(SECOND_US);

/** The story begins with an autostart VM that runs on a follower. */
function play(kind: (typeof KINDS)[number], story: Story): void {
  const features = ['sharedDisk', ...(kind === 'domain' ? (['domains'] as const) : [])] as const;
  const result = playStory({ features, durationSec: 3_600 }, function* (op) {
    yield* untilVmsRun(op);
    const host = op.agents.find((each) => op.status(each)?.leader !== each.name) ?? assert.fail();
    for (const { name } of op.site.vms)
      yield* op.run(host, { type: 'stop', vm: name, force: true });
    if (kind === 'plain QEMU')
      yield* op.run(host, { type: 'define', vm, spec: catalogVm(op).spec, autostart: true });
    assert.equal(yield* start(op, host), '');
    const domain = op.site.libvirt?.on(host).daemon.domain(vm);
    if (domain) domain.autostart = true;
    yield* op.sleep(3);
    yield* story(op, host);
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

function catalogVm({ site }: Operator) {
  return site.vms.find(({ name }) => name === vm) ?? assert.fail();
}

function* start(op: Operator, host: SimHost): Script<string> {
  return errorTextOf(yield* op.run(host, { type: 'start', vm, host: host.name }));
}

function* stop(op: Operator, host: SimHost): Script {
  assert.equal(errorTextOf(yield* op.run(host, { type: 'stop', vm, force: true })), '');
  yield* op.sleep(0.5);
}

function* untilRunning(op: Operator, host: SimHost, after: string): Script {
  for (let waitedSec = 0; op.listed(host, vm)?.state !== 'running'; waitedSec += 1) {
    assert.ok(waitedSec < 40, `the VM stays off after: ${after}`);
    yield* op.sleep(1);
  }
  yield* op.sleep(0.5);
}

function onStep({ site: { journal } }: Operator, host: SimHost, see: (step: string) => void): void {
  journal.on('record', (at, { change, key, stage }) => {
    if (at === host && key.endsWith(`/${vm}`)) see(`${change} ${key} ${stage}`);
  });
  for (const kind of ['proposed', 'decided'] as const)
    journal.on(kind, (at, { command }) => {
      if (at === host && 'vm' in command) see(`${kind} ${command.type}`);
    });
  journal.on('libvirtCall', (at, { call }) => {
    if (at === host && /^(define|start|watch)/.test(call)) see(call);
  });
  journal.on('copyStarted', (at) => at === host && see('QEMU started'));
}

/** Repeats `begin`, and strikes one step later each time, until the log knows that the VM runs. */
function atEachStep(fault: Fault, begin: Story, recover?: Story): Story {
  return function* (op, host) {
    const { world } = op.site;
    let steps: string[] = [];
    let stepCount = 0;
    const isDue = (): boolean => steps.length === stepCount || steps.at(-1) === 'decided ran';
    onStep(op, host, (step) => {
      if (isDue()) return;
      steps.push(step);
      if (isDue()) world.schedule(world.nowUs + 1, 'fault', host.name, null, () => fault(op, host));
    });
    while (steps.at(-1) !== 'decided ran') {
      yield* begin(op, host);
      steps = [];
      stepCount += 1;
      while (!isDue()) yield* op.sleep(0.5);
      yield* op.sleep(2);
      if (recover) yield* recover(op, host);
      yield* untilRunning(op, host, steps.join(', '));
    }
    assert.ok(steps.includes('QEMU started'));
  };
}

function* reboot(op: Operator, host: SimHost): Script {
  losePower(op, host);
  yield* op.sleep(0);
}

function* startWithVirsh(op: Operator, host: SimHost): Script {
  yield* stop(op, host);
  virshStart(op.site, catalogVm(op), host);
}

function* startAgain(op: Operator, host: SimHost): Script {
  yield* op.sleep(4);
  yield* start(op, host);
}

for (const [what, fault] of [
  ['a power loss', losePower],
  ["its agent's death", killAgent],
] as const) {
  for (const kind of KINDS)
    it(`a ${kind} runs after ${what} at any step of its autostart`, () =>
      play(kind, atEachStep(fault, reboot)));

  it(`a domain can start after ${what} at any step of virsh start`, () =>
    play('domain', atEachStep(fault, startWithVirsh, startAgain)));
}

for (const kind of KINDS) {
  it(`a ${kind} runs again if the power fails before its record reaches a slow disk`, () => {
    play(kind, function* (op, host) {
      let hasStalled = false;
      onStep(op, host, (step) => {
        if (hasStalled || step !== `put guest/${vm} begun`) return;
        hasStalled = true;
        host.disk.stall(1);
      });
      losePower(op, host);
      while (!hasStalled) yield* op.sleep(0.5);
      yield* op.sleep(3);
      losePower(op, host);
      host.disk.stall(-1);
      yield* untilRunning(op, host, 'the stall');
    });
  });

  for (const backupStep of [`put off/${vm} begun`, 'proposed register', 'QEMU started']) {
    it(`a ${kind} that has run may still run once its data directory is restored to "${backupStep}"`, () => {
      play(kind, function* (op, host) {
        let backup: Backup | null = null;
        yield* stop(op, host);
        onStep(op, host, (step) => {
          if (step === backupStep) backup ??= backUp(host);
        });
        assert.equal(yield* start(op, host), '');
        yield* op.sleep(2);
        // A domain that still ran would simply be attached.
        if (kind === 'domain') losePower(op, host);
        replaceDirectory(op.site, host, backup);
        yield* op.sleep(10);
        assert.match(yield* start(op, host), /may still run/);
      });
    });
  }
}
