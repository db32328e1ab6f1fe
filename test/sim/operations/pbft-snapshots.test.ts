/** Under PBFT, a VM with a shared disk crashes after a live snapshot. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { declareSnapshots } from '../../../sim/operations/tasks/disks.ts';
import { snapshot } from '../../../sim/operations/tasks/monitor.ts';
import { playStory, untilVmsRun } from './story.ts';

function crashAfterSnapshot(isDeclared: boolean): string | null {
  return playStory({ features: ['pbft', 'fencing', 'sharedDisk'], hosts: 4 }, function* (op) {
    const { vms, copies, world } = op.site;
    yield* untilVmsRun(op);
    assert.ok(snapshot(op, vms.find(({ name }) => name === 'db') ?? assert.fail()));
    yield* op.sleep(5);
    if (isDeclared) assert.equal(yield* declareSnapshots(op), null);
    for (const copy of copies.of('db')) copies.kill(copy);
    yield* op.sleep(10);
    const [copy] = copies.of('db');
    world.violate('story', copy?.process.block.images[0]?.path ?? 'off');
  });
}

it('under PBFT, a crashed VM stays off if only one host knows of its overlay', () => {
  assert.equal(crashAfterSnapshot(false), 'story: off');
});

it('under PBFT, a crashed VM restarts from an overlay that was defined while it ran', () => {
  assert.match(crashAfterSnapshot(true) ?? '', /^story: \/shared\/db-\d+\.qcow2$/);
});
