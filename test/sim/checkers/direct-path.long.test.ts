/** Plants bugs in the direct path, which the `migration` scenario must find. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HostGuests } from '../../../sim/hypervisor/host-guests.ts';
import { SimQemuProcess } from '../../../sim/hypervisor/qemu/process.ts';
import { simulate } from '../../../sim/index.ts';
import { migrationScenario } from '../../../sim/scenarios/migration.ts';
import { withNestedGuests } from '../nested-guests.ts';
import { assertFound, planted } from '../planted.ts';

type Execute = SimQemuProcess['execute'];

const small = { hosts: 3, timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };
const run = (seed: number) =>
  simulate(migrationScenario({ hasSharedRam: true }), { seed, ...small });
const finds = (checker: string, pattern: RegExp) => () =>
  assertFound({ checker, pattern, seeds: 20, run });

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
  const undrained = (execute: Execute): Execute =>
    function (this: SimQemuProcess, command, args, done) {
      execute.call(this, command === 'transaction' ? 'query-status' : command, args, done);
    };
  const found = finds('guest-writes', /vm-q.* another page/);
  planted(SimQemuProcess.prototype, 'execute', undrained, found);
});

test('a destination QEMU that starts on the file of an earlier visit is caught', () => {
  const onOldFile = (start: HostGuests['start']): HostGuests['start'] =>
    function (this: HostGuests, spec) {
      const earlier = [...this.processes.values()].find(({ vm }) => vm === spec.vm);
      return start.call(this, earlier ? { ...spec, ram: earlier.ram } : spec);
    };
  planted(HostGuests.prototype, 'start', onOldFile, finds('guest-writes', /vm-q.* it had done/));
});

test('a throttle that outlasts its migration is caught', () => {
  const scenario = migrationScenario({ hasSharedRam: true, hasThrottle: true });
  const throttling = (seed: number) => simulate(scenario, { seed, ...small });
  const found = () =>
    assertFound({ checker: 'left-throttled', pattern: /vm-q/, seeds: 100, run: throttling });
  planted(SimQemuProcess.prototype, 'liftThrottle', () => () => {}, found);
});

test('a source that is frozen before its devices left is caught', () => {
  const frozenAtOnce = (execute: Execute): Execute =>
    function (this: SimQemuProcess, command, args, done) {
      if (command === 'migrate-continue') this.freeze(done);
      else execute.call(this, command, args, done);
    };
  planted(SimQemuProcess.prototype, 'execute', frozenAtOnce, finds('devices-left', /vm-q/));
});

test('a nested guest that starts during a migration, held or not, loses writes unless KVM reports it', () => {
  const scenario = migrationScenario({ hasSharedRam: true, hasHolds: 'drawn' });
  withNestedGuests('reported', () => {
    for (let seed = 1; seed <= 4; seed += 1)
      assert.equal(simulate(scenario, { seed, ...small }).violation, null);
  });
  withNestedGuests('hidden', finds('guest-writes', /vm-q.* another page/));
});
