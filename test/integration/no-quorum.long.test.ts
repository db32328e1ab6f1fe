/**
 * With two of three agents dead, running guests continue, nothing starts or migrates, and every
 * refusal says why.
 */
import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { clientOf, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const MEMORY_BYTES = 8 * 2 ** 20;
let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster();
  await clientOf(cluster, 'a').startGuest('memory', 'vm', { memoryBytes: MEMORY_BYTES });
});

after(() => cluster.stop());

async function operations(): Promise<number> {
  const guest = (await clientOf(cluster, 'a').guests()).find(({ name }) => name === 'vm');
  assert.equal(guest?.state, 'running');
  return guest.workload?.operations ?? 0;
}

function refusal(...missing: readonly string[]): (error: unknown) => boolean {
  return (error) => {
    assert.ok(error instanceof DwcpError);
    assert.equal(error.code, 'ERR_DWCP_NO_QUORUM', error.message);
    for (const host of missing) assert.match(error.message, new RegExp(`\\b${host}\\b`));
    return true;
  };
}

test('an agent without a quorum keeps its VM running, refuses starts and migrations, and names the unreachable hosts', async () => {
  await Promise.all([cluster.crash('b'), cluster.crash('c')]);
  await until(async () => {
    const { leader, problem } = (await clientOf(cluster, 'a').status()).group;
    return (
      leader === null &&
      problem === 'no quorum: b, c are unreachable, and 1 of 3 voters are not enough'
    );
  }, 'status names who is missing');
  const first = await operations();
  const starting = clientOf(cluster, 'a').startGuest('memory', 'more', {
    memoryBytes: MEMORY_BYTES,
  });
  await assert.rejects(starting, refusal('b', 'c'));
  assert.deepEqual(
    (await clientOf(cluster, 'a').guests()).map(({ name }) => name),
    ['vm'],
  );
  await assert.rejects(
    clientOf(cluster, 'a').migrate('vm', { to: 'b' }, () => {}),
    refusal('b', 'c'),
  );
  await until(async () => (await operations()) > first, 'the guest works on');
});

test('starts and migrations work again once a second voter restores the quorum', async () => {
  await cluster.restart('b');
  await until(async () => {
    const { group, peers } = await clientOf(cluster, 'a').status();
    return group.leader !== null && peers.some(({ id, connected }) => id === 'b' && connected);
  }, 'a majority');
  await clientOf(cluster, 'a').startGuest('memory', 'more', { memoryBytes: MEMORY_BYTES });
  await clientOf(cluster, 'a').migrate('vm', { to: 'b' }, () => {});
  assert.deepEqual(
    (await clientOf(cluster, 'b').guests()).map(({ name }) => name),
    ['vm'],
  );
});
