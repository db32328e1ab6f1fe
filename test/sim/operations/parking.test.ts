/** Parks a VM at each moment of its migration, and ends its agent at each moment of parking. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { GuestProcess } from '../../../sim/hypervisor/guest-process.ts';
import { holdsDiskLock } from '../../../sim/hypervisor/qemu/disk-locks.ts';
import type { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { SimHost } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script, wait } from '../../../sim/operations/operator/script.ts';
import { whileCutOff } from '../../../sim/operations/tasks/leases.ts';
import type { Outcome } from '../../../src/util/errors.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';
const MOMENT_COUNT = 12;

function send(op: Operator, host: SimHost, type: 'park' | 'unpark'): Script<Outcome<void>> {
  const { actor } = op.site.agents.node(host) ?? assert.fail('the agent runs');
  return wait((done) => host.after(0, 'command', () => actor.tell({ type, guestName: vm, done })));
}

function runningCopy(op: Operator): GuestProcess {
  const copies = op.site.copies.of(vm).map(({ process }) => process);
  return copies.find(({ isExecuting }) => isExecuting) ?? assert.fail('the VM runs');
}

function* migrate(op: Operator, from: SimHost): Script<unknown> {
  const to = op.site.world.hostAt((from.index + 1) % 3).name;
  return yield* op.run(from, { type: 'migrate', vm, options: { to } });
}

function* secondsFor(op: Operator, work: Script<unknown>): Script<number> {
  const startUs = op.site.world.nowUs;
  yield* work;
  return (op.site.world.nowUs - startUs) / 1e6;
}

/** The new agent finds the process frozen, and must know that dwcp did that. */
function* parkAfterRestart(op: Operator, host: SimHost): Script {
  yield* op.sleep(1);
  assert.deepEqual(yield* send(op, host, 'park'), { ok: true, value: undefined });
}

function play(features: readonly Feature[], story: (op: Operator) => Script): void {
  const options = { features: ['sharedDisk', ...features], durationSec: 600 } as const;
  const result = playStory(options, function* (op) {
    yield* untilVmsRun(op);
    yield* story(op);
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

for (const [driver, features, isOld] of [
  ['QEMU on its stream', [], false],
  ['an old QEMU on the direct path', ['sharedRam'], true],
  ["a domain on QEMU's stream", ['domains'], true],
  ['a domain on the direct path', ['domains', 'sharedRam'], false],
] as const) {
  it(`${driver} stays parked through its migration's end, and runs once after unpark`, () => {
    play(features, function* (op) {
      const seconds = yield* secondsFor(op, migrate(op, runningCopy(op).simHost));
      const outcomes = new Set<string>();
      for (let moment = 0; moment < MOMENT_COUNT; moment++) {
        yield* op.sleep(1);
        const copy = Object.assign(runningCopy(op) as SimQemu, { isOld });
        perform(op.site.world, migrate(op, copy.simHost), () => {});
        yield* op.sleep((seconds * moment) / MOMENT_COUNT);
        const parked = yield* send(op, copy.simHost, 'park');
        yield* op.sleep(2);
        outcomes.add(copy.isAlive ? 'parked' : 'migrated');
        if (!copy.isAlive) continue;
        assert.deepEqual([parked.ok, copy.isFrozen, holdsDiskLock(copy)], [true, true, false]);
        assert.ok((yield* send(op, copy.simHost, 'unpark')).ok);
        assert.deepEqual([copy.isExecuting, holdsDiskLock(copy)], [true, true]);
      }
      assert.deepEqual([...outcomes].sort(), ['migrated', 'parked']);
    });
  });

  it(`${driver} is not parked while a signal from outside has stopped it`, () => {
    play(features, function* (op) {
      const copy = runningCopy(op);
      copy.freeze();
      const refused = yield* send(op, copy.simHost, 'park');
      assert.match(refused.ok ? '' : refused.error.message, /a signal from outside/);
      copy.thaw();
      assert.ok((yield* send(op, copy.simHost, 'park')).ok);
      op.site.machine(copy.simHost).stopAgent(0);
      yield* whileCutOff(op, [copy.simHost], parkAfterRestart(op, copy.simHost));
    });
  });

  it(`${driver} is resumed by the next agent, whenever the one that parks or unparks it dies`, () => {
    play(features, function* (op) {
      const copy = Object.assign(runningCopy(op) as SimQemu, { isOld });
      const host = copy.simHost;
      for (const type of ['park', 'unpark'] as const) {
        if (type === 'unpark') yield* send(op, host, 'park');
        const seconds = yield* secondsFor(op, send(op, host, type));
        yield* send(op, host, 'unpark');
        for (let moment = 0; moment <= MOMENT_COUNT / 2; moment++) {
          if (type === 'unpark') yield* send(op, host, 'park');
          perform(op.site.world, send(op, host, type), () => {});
          // The commands to QEMU come first, and take far less time than a flush.
          yield* op.sleep(seconds * ((2 * moment) / MOMENT_COUNT) ** 2);
          op.site.machine(host).stopAgent(0);
          yield* op.sleep(4);
          assert.deepEqual(
            [copy.isExecuting, holdsDiskLock(copy)],
            [true, true],
            `${type} ${moment}`,
          );
        }
      }
    });
  });
}

it('a VM that an earlier agent froze for switchover is parked', () => {
  play([], function* (op) {
    const host = runningCopy(op).simHost;
    yield* wait<void>((resume) => {
      op.site.journal.on('record', (_, { key, change, stage }) => {
        if (key.startsWith('fence/') && change === 'put' && stage === 'done') resume();
      });
      perform(op.site.world, migrate(op, host), () => {});
    });
    op.site.machine(host).stopAgent(0);
    yield* whileCutOff(op, [host], parkAfterRestart(op, host));
  });
});

it("a domain runs after unpark, although an earlier agent's SIGSTOP waited for the guard's thaw", () => {
  play(['domains'], function* (op) {
    const copy = runningCopy(op);
    copy.setFrozenByGuard(true);
    copy.freeze();
    perform(op.site.world, send(op, copy.simHost, 'park'), () => {});
    yield* op.sleep(1);
    copy.setFrozenByGuard(false);
    perform(op.site.world, send(op, copy.simHost, 'unpark'), () => {});
    yield* op.sleep(2);
    assert.ok(copy.isExecuting);
  });
});
