/** Three real agents and a guard. A protected VM outlasts the loss of the quorum while failover is suspended. */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { clientOf, ready, startCluster } from '../util/cluster.ts';
import { startGuard } from '../util/guard.ts';
import { until } from '../util/until.ts';

const LEASE_MS = 4_000;
const OTHERS = ['a', 'b'];

let cluster: DemoCluster;
const owner = () => clientOf(cluster, 'c');
const cleanUps: (() => unknown)[] = [];

before(async () => {
  const guard = await startGuard({ after: (cleanUp) => cleanUps.push(cleanUp as () => unknown) });
  cluster = await startCluster({ settings: { guardSocket: guard.socket } });
  cleanUps.unshift(cluster.stop);
  await owner().call('setSetting', { key: 'failover.leaseMs', value: `${LEASE_MS}` });
  await owner().defineVm('web', { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 });
  await owner().startVm('web', 'c');
  await owner().setProtection('web', true);
  await untilCovered();
});

after(async () => {
  for (const cleanUp of cleanUps) await cleanUp();
});

function untilCovered(): Promise<unknown> {
  const isCovered = async () => (await owner().status()).survival[0]?.by === 'lease';
  return until(isCovered, 'the lease covers web');
}

/** The time is the subject here: a VM under a lease would pause within it. */
async function runsOnForTwoLeases(): Promise<void> {
  const endMs = (await owner().status()).uptimeMs + 2 * LEASE_MS;
  const isOver = async () => {
    const { guests, uptimeMs } = await owner().status();
    assert.equal(guests[0]?.state, 'running');
    return uptimeMs > endMs;
  };
  await until(isOver, 'two leases have passed', { everyMs: 200 });
}

async function restartOthers(): Promise<void> {
  await Promise.all(OTHERS.map((host) => cluster.restart(host)));
  await ready(cluster);
}

test("after an operator's suspension, the VM runs on while the other agents are dead", async () => {
  await clientOf(cluster, 'a').setFailoverSuspended(true);
  const { suspension, survival, health } = await clientOf(cluster, 'a').status();
  assert.deepEqual([suspension?.by, suspension?.armedHosts], ['operator', []]);
  assert.equal(survival[0]?.summary, 'suspended');
  assert.match(health.warnings.join('\n'), /failover is suspended by operator/);

  await Promise.all(OTHERS.map((host) => cluster.crash(host)));
  await runsOnForTwoLeases();
  await restartOthers();
  assert.equal((await owner().status()).suspension?.isOrdered, true);
  await owner().setFailoverSuspended(false);
  await untilCovered();
});

test('agents that stop together suspend failover, until they are back', async () => {
  for (const host of OTHERS) process.kill(cluster.pid(host), 'SIGTERM');
  await Promise.all(OTHERS.map((host) => cluster.waitForExit(host)));
  const { suspension } = await owner().status();
  assert.deepEqual([suspension?.awayHosts, suspension?.armedHosts], [OTHERS, []]);

  await runsOnForTwoLeases();
  await restartOthers();
  await untilCovered();
  assert.equal((await owner().status()).suspension, null);
});
