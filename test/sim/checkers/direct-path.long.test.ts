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

test('VMs with shared RAM migrate under faults, and survive crashes of destination QEMUs and agents', () => {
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

test('the checkers catch a disk read that writes to RAM after the dirty scan', () => {
  const undrained = (execute: Execute): Execute =>
    function (this: SimQemuProcess, command, args, done) {
      execute.call(this, command === 'transaction' ? 'query-status' : command, args, done);
    };
  const found = finds('guest-writes', /vm-q.* another page/);
  planted(SimQemuProcess.prototype, 'execute', undrained, found);
});

test("the checkers catch a destination QEMU that starts on a RAM file left from the VM's earlier stay", () => {
  const onOldFile = (start: HostGuests['start']): HostGuests['start'] =>
    function (this: HostGuests, spec) {
      const earlier = [...this.processes.values()].find(({ vm }) => vm === spec.vm);
      return start.call(this, earlier ? { ...spec, ram: earlier.ram } : spec);
    };
  planted(HostGuests.prototype, 'start', onOldFile, finds('guest-writes', /vm-q.* it had done/));
});

test('the checkers catch a throttle that stays on after its migration', () => {
  const scenario = migrationScenario({ hasSharedRam: true, hasThrottle: true });
  const throttling = (seed: number) => simulate(scenario, { seed, ...small });
  const found = () =>
    assertFound({ checker: 'left-throttled', pattern: /vm-q/, seeds: 100, run: throttling });
  planted(SimQemuProcess.prototype, 'liftThrottle', () => () => {}, found);
});

test('the checkers catch a source that is frozen before its device state was sent', () => {
  const frozenAtOnce = (execute: Execute): Execute =>
    function (this: SimQemuProcess, command, args, done) {
      if (command === 'migrate-continue') this.freeze(done);
      else execute.call(this, command, args, done);
    };
  planted(SimQemuProcess.prototype, 'execute', frozenAtOnce, finds('devices-left', /vm-q/));
});

test('a nested guest started during a migration is safe if KVM reports it, and otherwise the checkers catch lost writes', () => {
  const scenario = migrationScenario({ hasSharedRam: true, hasHolds: 'drawn' });
  withNestedGuests('reported', () => {
    for (let seed = 1; seed <= 4; seed += 1)
      assert.equal(simulate(scenario, { seed, ...small }).violation, null);
  });
  withNestedGuests('hidden', finds('guest-writes', /vm-q.* another page/));
});
