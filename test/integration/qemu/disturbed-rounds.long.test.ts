import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationProgress } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import {
  countsOn,
  type DataPathName,
  type Hosts,
  isConnected,
  LOUD,
  PAGES,
  processesOf,
  start,
  states,
  withHosts,
} from './hosts.ts';

async function destinationIsKilled(hosts: Hosts, dataPath: DataPathName): Promise<void> {
  const { cluster, a, b, watch } = hosts;
  await start(hosts, LOUD, dataPath);
  const killed: number[] = [];
  const killDestination = (): void => {
    const [pid] = processesOf(cluster, 1);
    if (pid === undefined || killed.includes(pid) || killed.length === 2) return;
    // A stream's new start is a new attempt, which fails if its QEMU does not start.
    if (dataPath === 'stream' && !isConnected(pid)) return;
    killed.push(pid);
    process.kill(pid, 'SIGKILL');
  };
  const onProgress = ({ phase, wireBytes }: MigrationProgress): void => {
    if (phase === 'precopy' && wireBytes > 300_000 * (killed.length + 1)) killDestination();
  };
  // The bandwidth limit stretches the migration to a minute, so that even a slow-starting
  // destination QEMU is killed partway through.
  await a.setMaxBandwidth('b', 300_000);
  const migration = a.migrate(
    'vm',
    { to: 'b', maxDowntimeMs: 5_000, verify: 'strict' },
    onProgress,
  );
  // Device state is sent only once, so the destination QEMU that receives it must be connected by then.
  const isNext = (pid: number) => !killed.includes(pid) && isConnected(pid);
  const thirdWaits = () => killed.length === 2 && processesOf(cluster, 1).some(isNext);
  await Promise.race([migration, until(thirdWaits, 'the third destination QEMU waits')]);
  await a.setMaxBandwidth('b', 0);
  const receipt = await migration;
  assert.equal(killed.length, 2, 'both were killed in its midst');
  assert.equal(receipt.verified, true);
  assert.deepEqual([receipt.comparedPages, receipt.differentPages], [PAGES, 0]);
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  const [guest] = await b.guests();
  assert.ok(guest !== undefined && !killed.includes(guest.pid ?? 0));
}

for (const dataPath of ['direct', 'stream'] as const) {
  test(`a destination QEMU that is killed during pre-copy (${dataPath}) is restarted, and the migration completes`, () =>
    withHosts((hosts) => destinationIsKilled(hosts, dataPath), 'internet'));
}
