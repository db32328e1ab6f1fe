import assert from 'node:assert/strict';
import { it } from 'node:test';
import { imageRecordsOf } from '../../../sim/hypervisor/disk/records.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { playStory, untilVmsRun } from './story.ts';

it('a VM starts on its source again after both hosts lost power before the commit of its disk copy', () => {
  const result = playStory({ features: ['localDisk'] }, function* (op) {
    const { site } = op;
    const vm = 'files';
    yield* untilVmsRun(op);
    const from = op.hostOf(vm) ?? assert.fail('the VM runs');
    const to = site.world.hostAt(from.index + 1);
    const isMarked = (): boolean => imageRecordsOf(from).of(vm)[0]?.state === 'left';
    op.begin(from, { type: 'migrate', vm, options: { to: to.name, disks: 'auto' } }, () => {});
    while (!isMarked()) yield* op.sleep(0.00002);
    site.machine(to).powerOff(2 * SECOND_US, true);
    yield* op.sleep(0.05);
    site.machine(from).powerOff(2 * SECOND_US, true);
    yield* op.sleep(15);
    assert.ok(isMarked());
    assert.equal(errorTextOf(yield* op.run(from, { type: 'start', vm })), '');
    site.world.violate('story', 'ended');
  });
  assert.equal(result, 'story: ended');
});
