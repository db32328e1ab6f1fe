/**
 * The `migration` scenario passes on correct code. `migration-checkers.long.test.ts` shows that its
 * checkers find planted bugs.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EVERY_GUEST } from '../../sim/campaign/registry.ts';
import { HostGuests } from '../../sim/hypervisor/host-guests.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import type { SpawnedNode } from '../../src/actors/assembly/spawn.ts';
import { DwcpError, failed } from '../../src/util/errors.ts';
import { planted } from './planted.ts';

const small = { timing: { chaosUs: 20_000_000 }, workload: { operations: 400 } };

test('with all fault types enabled there is no violation, while VMs migrate and links change modes', () => {
  const seeds = [1, 2, 3, 4];
  let migratedCount = 0;
  let switched = 0;
  for (const seed of seeds) {
    const { violation, sometimes } = simulate(migrationScenario(), { seed, ...small });
    assert.equal(violation, null);
    migratedCount += sometimes['a migration committed'] ?? 0;
    switched += sometimes['a link switched its mode while pages moved'] ?? 0;
  }
  assert.ok(migratedCount >= seeds.length, `${migratedCount} moves`);
  assert.ok(switched > 0, 'no link changed its mode');
});

test('a run in which storage operations fail for single records shows no violation', () => {
  const scenario = migrationScenario({ hasBadRecords: true });
  const { violation, sometimes } = simulate(scenario, { seed: 13, ...small });
  assert.equal(violation, null);
  assert.ok(sometimes['one record alone failed']);
});

/**
 * These seeds found:
 * - an old, unresponsive copy was mistaken for the one that arrived later;
 * - a guest that an agent found paused was migrated before it was resumed;
 * - a source waited for a destination that had mistaken a stale notification for an abort;
 * - an operator declared a VM gone while a host was starting it;
 * - an operator did not claim a VM whose source's agent had died just before post-copy;
 * - a checker compared retained pages with an old copy while the destination's QEMU was replaced.
 */
test('seeds that failed in earlier campaigns now pass', () => {
  for (const seed of [201, 597, 703, 1672, 3954, 4052]) {
    assert.equal(simulate(migrationScenario(), { seed }).violation, null, `seed ${seed}`);
  }
});

test('a restarted destination does not discard a migration that is still active in its log', () => {
  const nodes = new Map<string, SpawnedNode>();
  const givenUp: boolean[] = [];
  const scenario = migrationScenario({
    ...EVERY_GUEST,
    hasHolds: false,
    onStarted: (host, node) => nodes.set(host.name, node),
    onLog: (host, { what, migrationId }, message) => {
      if (what !== 'discarding' || !message.includes(' was aborted; ')) return;
      const vms = nodes.get(host.name)?.ownership.list() ?? [];
      givenUp.push(vms.some(({ migration }) => migration?.migrationId === migrationId));
    },
  });
  for (const seed of [8, 10]) simulate(scenario, { seed });
  assert.deepEqual(new Set(givenUp), new Set([false]));
});

test('VMs that are unresponsive when their agent starts are discovered later', () => {
  let unanswered = 0;
  const make = (adopt: HostGuests['adopt']): HostGuests['adopt'] =>
    function (this: HostGuests, reference, done, take) {
      adopt.call(this, reference, done, (process) => {
        unanswered += 1;
        if (unanswered % 2 === 0) return take(process);
        return failed(new DwcpError('ERR_DWCP_GUEST_STATE', 'it does not answer'));
      });
    };
  planted(HostGuests.prototype, 'adopt', make, () => {
    for (let seed = 1; seed <= 5; seed += 1) {
      assert.equal(simulate(migrationScenario(), { seed, ...small }).violation, null, `${seed}`);
    }
  });
  assert.ok(unanswered > 10, `${unanswered} asked`);
});
