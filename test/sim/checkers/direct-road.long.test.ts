/** The direct road in the scenario `migration`: the three wrong orders are planted, and found. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimLeavingQemu } from '../../../sim/hypervisor/direct/leaving-qemu.ts';
import { HostGuests } from '../../../sim/hypervisor/host-guests.ts';
import { simulate } from '../../../sim/index.ts';
import { migrationScenario } from '../../../sim/scenarios/migration.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { assertFound, planted } from '../planted.ts';

const small = { hosts: 3, timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };
const run = (seed: number) =>
  simulate(migrationScenario({ hasSharedRam: true }), { seed, ...small });
const finds = (checker: string, words: RegExp) => () =>
  assertFound({ checker, words, seeds: 20, run });

test('shared RAM moves under faults, and outlives destination QEMUs and agents', () => {
  const unseen = new Set([
    'a QEMU arrived by the direct path',
    'a destination QEMU took over former RAM',
    'a destination QEMU was started again on its RAM',
  ]);
  for (let seed = 1; seed <= 60 && unseen.size > 0; seed += 1) {
    const { violation, sometimes } = run(seed);
    assert.equal(violation, null);
    for (const probe of unseen) if (sometimes[probe]) unseen.delete(probe);
  }
  assert.deepEqual([...unseen], []);
});

test("a disk's read that lands after the scan is caught", () => {
  const undrained: SimLeavingQemu['settle'] = (done) => done(succeeded(undefined));
  planted(
    SimLeavingQemu.prototype,
    'settle',
    () => undrained,
    finds('guest-writes', /vm-q.* another page/),
  );
});

test('a destination QEMU that starts on the file of an earlier visit is caught', () => {
  const onOldFile = (start: HostGuests['start']): HostGuests['start'] =>
    function (this: HostGuests, spec) {
      const earlier = [...this.processes.values()].find(({ vm }) => vm === spec.vm);
      return start.call(this, earlier ? { ...spec, ram: earlier.ram } : spec);
    };
  planted(HostGuests.prototype, 'start', onOldFile, finds('guest-writes', /vm-q.* it had done/));
});

test('a source that is frozen before its devices left is caught', () => {
  const frozenAtOnce = (): SimLeavingQemu['sendDevices'] =>
    function (this: SimLeavingQemu, done) {
      this.freeze(done);
    };
  planted(SimLeavingQemu.prototype, 'sendDevices', frozenAtOnce, finds('devices-left', /vm-q/));
});
