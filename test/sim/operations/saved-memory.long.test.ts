/** A host shuts down without a quorum, and saves its parked domain. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import type { GuestProcess } from '../../../sim/hypervisor/guest-process.ts';
import { isBeingSaved, savedProcessOf } from '../../../sim/hypervisor/libvirt/memory-files.ts';
import type { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import type { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import { shutDownWithoutQuorum } from '../../../sim/operations/tasks/power-failure.ts';
import { playStory, untilVmsRun } from './story.ts';

const vm = 'db';

function* until(op: Operator, holds: () => unknown, everySeconds = 0.2): Script {
  while (!holds()) yield* op.sleep(everySeconds);
}

function* runningProcess(op: Operator): Script<GuestProcess> {
  const find = () => op.site.copies.of(vm).find(({ process }) => process.isExecuting);
  yield* until(op, find);
  return find()?.process ?? assert.fail('the VM runs');
}

function savedCount({ site }: Operator, { simHost }: GuestProcess): number {
  const images = site.libvirt?.on(simHost).daemon.memoryFiles.imageByPath.values() ?? [];
  return [...images].filter(({ source }) => source.vm === vm).length;
}

function* powerOn(op: Operator, { simHost }: GuestProcess, which: 'all' | 'others'): Script {
  for (const machine of op.site.machines)
    if (which === 'all' || machine.host !== simHost) machine.endOutageEarly();
  yield* op.sleep(0);
}

function play(story: (op: Operator, first: GuestProcess) => Script): void {
  const options = { features: ['sharedDisk', 'domains', 'protection'], durationSec: 600 } as const;
  const result = playStory(options, function* (op) {
    yield* untilVmsRun(op);
    yield* story(op, yield* runningProcess(op));
    op.site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
}

it('a saved domain continues with its memory when all hosts return, and only once', () => {
  play(function* (op, first) {
    yield* shutDownWithoutQuorum(op, first.simHost);
    assert.equal(savedCount(op, first), 1);
    yield* powerOn(op, first, 'all');
    assert.equal(savedProcessOf(yield* runningProcess(op)), first);
    assert.equal(savedCount(op, first), 0);
  });
});

it('a saved domain fails over, and its memory is discarded when its host returns', () => {
  play(function* (op, first) {
    yield* shutDownWithoutQuorum(op, first.simHost);
    yield* powerOn(op, first, 'others');
    assert.notEqual((yield* runningProcess(op)).simHost, first.simHost);
    yield* powerOn(op, first, 'all');
    yield* until(op, () => savedCount(op, first) === 0);
  });
});

it('a saved domain that is edited before its restart boots again', () => {
  play(function* (op, first) {
    yield* shutDownWithoutQuorum(op, first.simHost);
    const domain = op.site.libvirt?.on(first.simHost).daemon.domain(vm) ?? assert.fail('defined');
    domain.definition = String(domain.definition).replace('</name>', '</name><title>new</title>');
    yield* powerOn(op, first, 'all');
    assert.equal(savedProcessOf(yield* runningProcess(op)), undefined);
    assert.equal(savedCount(op, first), 0);
  });
});

it('a QEMU before 10 is killed instead of saved, and its domain boots again', () => {
  play(function* (op, first) {
    (first as SimQemu).isOld = true;
    yield* shutDownWithoutQuorum(op, first.simHost);
    assert.equal(savedCount(op, first), 0);
    yield* powerOn(op, first, 'all');
    assert.equal(savedProcessOf(yield* runningProcess(op)), undefined);
  });
});

it('a domain whose agent dies during the save is killed, and boots again', () => {
  play(function* (op, first) {
    perform(op.site.world, shutDownWithoutQuorum(op, first.simHost), () => {});
    yield* until(op, () => isBeingSaved(first) && !first.isFrozen, 0.005);
    op.site.machine(first.simHost).stopAgent(0);
    assert.ok(!first.isAlive);
    yield* until(op, () => !op.site.machine(first.simHost).isPowered);
    yield* powerOn(op, first, 'all');
    assert.equal(savedProcessOf(yield* runningProcess(op)), undefined);
  });
});
