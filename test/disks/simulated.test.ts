/** The shipped disk code in the scenario `migration`. The three ways to lose a write are planted, and found. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimImage } from '../../sim/hypervisor/disk/image.ts';
import { SimDiskWriter } from '../../sim/hypervisor/disk/writer.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import { DiskSender } from '../../src/hypervisors/qemu/disks/disk-sender.ts';
import { assertFound, planted } from '../sim/planted.ts';

const small = { timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };
const run = (seed: number) => simulate(migrationScenario({ hasDisk: true }), { seed, ...small });
const finds = (words: RegExp) => () =>
  assertFound({ checker: 'guest-writes', words, seeds: 20, run });

test('a disk migrates under faults, is compared, and returns to the image that it left', () => {
  const missing = new Set(['a disk was compared', 'a VM returned to the image that it left']);
  for (let seed = 1; seed <= 20 && missing.size > 0; seed += 1) {
    const { violation, sometimes } = run(seed);
    assert.equal(violation, null);
    for (const probe of missing) if (sometimes[probe]) missing.delete(probe);
  }
  assert.deepEqual([...missing], []);
});

test('a torn round that is taken for the last pass is caught', () => {
  const { run: real } = DiskSender.prototype;
  const skipping: DiskSender['run'] = function (this: DiskSender, task, done) {
    real.call(this, task === 'lastPass' || task === 'checkAllSent' ? 'measure' : task, done);
  };
  planted(DiskSender.prototype, 'run', () => skipping, finds(/lost a write/));
});

test('a target that is not flushed before the commit is caught', () => {
  planted(SimImage.prototype, 'flush', () => () => {}, finds(/not flushed/));
});

test('a writer that outlives the commit is caught', () => {
  const { flush } = SimDiskWriter.prototype;
  planted(SimDiskWriter.prototype, 'close', () => flush, finds(/still has a writer/));
});
