import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { MigrationProgress, MigrationReceipt } from '../../src/api.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { hasEnded, startCluster } from '../util/cluster.ts';
import { until } from '../util/until.ts';

const MIB = 2 ** 20;
const SIZE_BYTES = 128 * MIB;
/** The largest burst: a full token bucket plus one chunk per stream. */
const BURST_MIB = 3;

let cluster: DemoCluster;
let a: AdminClient;
let b: AdminClient;

before(async () => {
  cluster = await startCluster({
    settings: {
      link: { streams: 2, chunkBytes: '256KiB', congestionControl: 'reno' },
      migrations: { concurrent: 2, maxBandwidth: '40MiB/s' },
    },
  });
  const [first, second] = [cluster.clients.get('a'), cluster.clients.get('b')];
  assert.ok(first && second);
  [a, b] = [first, second];
  for (const name of ['vm1', 'vm2', 'vm3']) {
    await a.startGuest('memory', name, {
      memoryBytes: SIZE_BYTES,
      dirtyBytesPerSec: 0,
      zeroShare: 0,
    });
  }
});

after(() => cluster.stop());

interface RunningMigration {
  readonly id: Promise<string>;
  readonly done: Promise<MigrationReceipt>;
  readonly seen: MigrationProgress[];
}

function migrate(guest: string, maxBandwidth?: number): RunningMigration {
  const seen: MigrationProgress[] = [];
  let tellId: (id: string) => void = () => {};
  const id = new Promise<string>((resolve) => {
    tellId = resolve;
  });
  const options = { to: 'b', ...(maxBandwidth === undefined ? {} : { maxBandwidth }) };
  const done = a.migrate(guest, options, (progress) => {
    seen.push(progress);
    tellId(progress.migrationId);
  });
  return { id, done, seen };
}

async function limitOfLink(): Promise<number | undefined> {
  return (await a.status()).peers.find(({ id }) => id === 'b')?.maxBandwidth;
}

test('both ends of a link report the TCP congestion control algorithm that the kernel applied', async () => {
  for (const [client, peer] of [
    [a, 'b'],
    [b, 'a'],
  ] as const) {
    const link = async () => (await client.status()).peers.find(({ id }) => id === peer);
    // The algorithm's name is read from the streams, which join after the link is up.
    await until(async () => (await link())?.streams === 2);
    const status = await link();
    assert.equal(status?.congestionControl, 'reno');
    assert.equal(status?.problem, null);
  }
});

test('migrations obey their bandwidth limit, queue beyond the concurrency limit, and speed up when the limit is lifted', async () => {
  const begunMs = performance.now();
  // 128 MiB at 8 MiB/s would take 16 s.
  const first = migrate('vm1', 8 * MIB);
  const id = await first.id;
  const second = migrate('vm2');
  await second.id;
  const third = migrate('vm3');
  const cancelled = assert.rejects(third.done, { code: 'ERR_DWCP_CANCELLED' });
  await until(async () => third.seen.some(({ isWaiting }) => isWaiting));
  assert.equal((await a.status()).waitingMoves, 1);
  await a.cancel(await third.id);
  await cancelled;
  await until(async () => first.seen.some(({ ackedBytes }) => ackedBytes > 8 * MIB));
  await until(async () => second.seen.some(({ phase }) => phase === 'precopy'));
  // Both migrations share one token bucket, so the lower limit applies to both.
  assert.equal(await limitOfLink(), 8 * MIB);
  const running = (await a.migrations()).filter(({ phase }) => phase === 'precopy');
  assert.equal(running.length, 2);
  const sentMib = running.reduce((sum, each) => sum + each.ackedBytes, 0) / MIB;
  const seconds = (performance.now() - begunMs) / 1000;
  assert.ok(sentMib < 8 * seconds + BURST_MIB, `${sentMib} MiB in ${seconds} s`);
  // The rest would take a quarter of an hour at this pace, so only a lifted limit lets the moves end.
  await a.limitMigration(id, MIB / 4);
  await a.limitMigration(id, 0);
  assert.equal(await limitOfLink(), 40 * MIB, 'the other keeps the default of the agent');
  await a.limitMigration(await second.id, 0);
  await until(async () => (await a.migrations()).every(({ phase }) => phase !== 'precopy'));
  const receipts = await Promise.all([first.done, second.done]);
  assert.ok(receipts.every(({ verified }) => verified === true));
  assert.equal(await limitOfLink(), 0, 'limits end with their migrations');
  await assert.rejects(a.limitMigration(id, 1), { code: 'ERR_DWCP_MIGRATION_UNKNOWN' });
  // This value fits the gRPC field but not the token bucket. The agent must refuse it without
  // crashing.
  await assert.rejects(a.limitMigration(id, 2 ** 60), { code: 'ERR_DWCP_USAGE' });
  await assert.rejects(a.setMaxBandwidth('b', 2 ** 60), { code: 'ERR_DWCP_USAGE' });
  await assert.rejects(migrate('vm3', 2 ** 60).done, { code: 'ERR_DWCP_USAGE' });
});

test("a running migration's bandwidth limit can be lowered through its source or its destination", async () => {
  // Host b stores its records after the receipts, and refuses new migrations until then.
  await until(
    async () => (await b.migrations()).every(hasEnded),
    'b has ended the earlier migrations',
  );
  const begunMs = performance.now();
  const third = migrate('vm3', 32 * MIB);
  const id = await third.id;
  await a.limitMigration(id, 8 * MIB);
  await b.limitMigration(id, 4 * MIB);
  await assert.rejects(b.limitMigration('0123', 1), { code: 'ERR_DWCP_MIGRATION_UNKNOWN' });
  await until(async () => third.seen.some(({ maxBandwidth }) => maxBandwidth === 4 * MIB));
  const loweredMs = performance.now();
  await until(async () => performance.now() - loweredMs > 1000);
  // Count bytes from the start, because a late sample or acknowledgement would inflate the
  // difference between two samples.
  const sentMib = (third.seen.at(-1)?.ackedBytes ?? 0) / MIB;
  const allowedMib = (32 * (loweredMs - begunMs) + 8 * (performance.now() - loweredMs)) / 1000;
  assert.ok(sentMib < allowedMib + BURST_MIB, `${sentMib} MiB of ${allowedMib}`);
  await a.cancel(id);
  await assert.rejects(third.done, { code: 'ERR_DWCP_CANCELLED' });
  const guests = await a.guests();
  assert.deepEqual(
    guests.map(({ name, state }) => [name, state]),
    [['vm3', 'running']],
  );
});
