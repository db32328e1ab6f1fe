/** Disks in the scenario `migration`: the three ways to lose a write are planted, and found. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimImage } from '../../sim/hypervisor/disk/image.ts';
import { DiskIncoming } from '../../sim/hypervisor/disk/incoming.ts';
import { DiskOutgoing } from '../../sim/hypervisor/disk/outgoing.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import { succeeded } from '../../src/util/errors.ts';
import { assertFound, planted } from '../sim/planted.ts';

const small = { timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };
const run = (seed: number) => simulate(migrationScenario({ hasDisk: true }), { seed, ...small });
const finds = (words: RegExp) => () =>
  assertFound({ checker: 'guest-writes', words, seeds: 20, run });
const nothing = () => () => {};

test('a disk moves under faults, and is compared', () => {
  const isCompared = [1, 2, 3, 4, 5, 6].some((seed) => {
    const { violation, sometimes } = run(seed);
    assert.equal(violation, null);
    return sometimes['a disk was compared'];
  });
  assert.ok(isCompared);
});

test('a torn round that is taken for the last pass is caught', () => {
  const skipped: DiskOutgoing['lastPass'] = (done) => done(succeeded(undefined));
  planted(DiskOutgoing.prototype, 'lastPass', () => skipped, finds(/lost a write/));
});

test('a target that is not flushed before the commit is caught', () => {
  planted(SimImage.prototype, 'flush', nothing, finds(/not flushed/));
});

test('a writer that outlives the commit is caught', () => {
  planted(DiskIncoming.prototype, 'closeImage', nothing, finds(/still has a writer/));
});
