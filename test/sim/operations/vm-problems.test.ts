/** A VM that does not do what was asked is reported to every host, until its way out is taken. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Command } from '../../../sim/operations/operator/commands.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import type { Script } from '../../../sim/operations/operator/script.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';

interface Stage {
  readonly op: Operator;
  readonly qemu: SimQemu;
  readonly owner: SimHost;
  readonly other: SimHost;
  /** Runs a command on `other`, and returns its error. */
  readonly run: (command: Command) => Script<string>;
  /** What `other` knows of the VM after that time. */
  readonly causesAfter: (seconds: number) => Script<string>;
}

function play(features: readonly Feature[], story: (stage: Stage) => Script): void {
  const result = playStory({ features, durationSec: 300 }, function* (op) {
    yield* untilVmsRun(op);
    const qemu = op.site.copies.of(vm)[0]?.process;
    assert.ok(qemu instanceof SimQemu);
    const owner = qemu.simHost;
    const other = op.site.world.hostAt(owner.index + 1);
    function* run(command: Command): Script<string> {
      return errorTextOf(yield* op.run(other, command));
    }
    function* causesAfter(seconds: number): Script<string> {
      yield* op.sleep(seconds);
      const problems = op.members(other).flatMap(({ record }) => record?.vmProblems ?? []);
      return problems.flatMap((each) => (each.vm === vm ? each.cause : [])).join();
    }
    yield* story({ op, qemu, owner, other, run, causesAfter });
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

const KINDS = { 'plain QEMU': ['sharedDisk'], domain: ['sharedDisk', 'domains'] } as const;

for (const [kind, features] of Object.entries(KINDS)) {
  it(`${kind}: an I/O error and a panic are problems, and an operator's pause is none`, () =>
    play(features, function* ({ qemu, run, causesAfter }) {
      for (const [state, cause] of [
        ['paused', ''],
        ['io-error', 'ioError'],
      ] as const) {
        qemu.enter(state);
        assert.equal(yield* causesAfter(5), cause);
        assert.equal(yield* run({ type: 'resume', vm }), '');
        assert.deepEqual([qemu.runs, yield* causesAfter(4)], [true, '']);
      }
      qemu.enter('guest-panicked');
      assert.equal(yield* causesAfter(5), 'panicked');
      assert.match(yield* run({ type: 'resume', vm }), /has panicked/);
      assert.equal(yield* run({ type: 'stop', vm, force: true }), '');
      assert.equal(yield* causesAfter(6), '');
    }));

  it(`${kind}: a process that a signal has stopped hangs, and no command resumes it`, () =>
    play(features, function* ({ qemu, run, causesAfter }) {
      qemu.freeze();
      assert.equal(yield* causesAfter(20), 'unresponsive');
      assert.match(yield* run({ type: 'resume', vm }), /hangs/);
      qemu.thaw();
      assert.equal(yield* causesAfter(5), '');
    }));

  it(`${kind}: a stop succeeds if the guest powers off as it wakes up`, () =>
    play(features, function* ({ qemu, run }) {
      qemu.enter('suspended');
      qemu.after(SECOND_US, () => qemu.shutDown());
      assert.equal(yield* run({ type: 'stop', vm, force: false }), '');
    }));

  it(`${kind}: a sleeping guest is no problem, and is woken for its stop`, () =>
    play(features, function* ({ qemu, run, causesAfter }) {
      qemu.ignoresPowerButton = false;
      qemu.enter('suspended');
      assert.equal(yield* causesAfter(5), '');
      assert.equal(yield* run({ type: 'stop', vm, force: false }), '');
    }));
}

for (const [kind, features] of Object.entries(KINDS)) {
  it(`${kind}: an interrupted start leaves a VM without an owner, says why, and can be repeated`, () =>
    play([...features, 'fencing'], function* ({ op, owner, other, run, causesAfter }) {
      const { journal, world } = op.site;
      assert.equal(yield* run({ type: 'stop', vm, force: true }), '');
      const losePower = (): void => op.site.machine(owner).powerOff(SECOND_US, false);
      let isArmed = true;
      journal.on('copyStarted', () => {
        if (isArmed) world.schedule(world.nowUs + 1, 'fault', owner.name, null, losePower);
        isArmed = false;
      });
      yield* run({ type: 'start', vm, host: owner.name });
      assert.equal(op.ownerOf(other, vm), owner);
      assert.deepEqual([yield* causesAfter(10), op.ownerOf(other, vm)], ['', null]);
      const events = op.site.agents.node(other)?.log.machine.events.about({ vm }) ?? [];
      const last = events.findLast(({ kind }) => kind === 'start' || kind === 'stop');
      assert.deepEqual(
        [last?.kind, last?.result, last?.detail],
        ['start', 'failed', 'it was interrupted, because its host or agent went down'],
      );
      assert.equal(yield* run({ type: 'start', vm, host: other.name }), '');
    }));
}
