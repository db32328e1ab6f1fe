/**
 * Kills real agents with SIGKILL during a real migration. The guest must run on exactly one host,
 * and the migration must continue or end.
 */
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import type { GuestStatus, MigrationPhase } from '../../src/api.ts';
import type { DemoCluster } from '../../src/lab/cluster.ts';
import { clientOf, hasEnded, ready, startCluster } from '../util/cluster.ts';
import { until, untilEqual } from '../util/until.ts';

const GUEST = 'vm';
const MEMORY_BYTES = 128 * 2 ** 20;
/** At this rate the first round takes seconds, long enough to kill an agent during it. */
const SLOW_BYTES_PER_SEC = 16 * 2 ** 20;
const KILL_AFTER_BYTES = 8 * 2 ** 20;
/**
 * Host a's grace period. The other hosts keep the default of minutes, which outlasts any restart.
 */
const RESUME_GRACE_MS = 4000;
/** If the guest were paused while its source waited, its gap would be the whole grace period. */
const GAP_MS_MAX = RESUME_GRACE_MS - 1000;

let cluster: DemoCluster;

before(async () => {
  cluster = await startCluster({
    settingsOf: (_, host) =>
      host === 'a' ? { migrations: { resumeGraceMs: RESUME_GRACE_MS } } : {},
  });
  const options = { memoryBytes: MEMORY_BYTES, dirtyBytesPerSec: 5 * 2 ** 20 };
  await clientOf(cluster, 'a').startGuest('memory', GUEST, options);
});

after(() => cluster.stop());

async function guestAt(node: string): Promise<GuestStatus | undefined> {
  return (await clientOf(cluster, node).guests()).find((guest) => guest.name === GUEST);
}

function arrived(source: string, node: string): Promise<GuestStatus> {
  return until(async () => {
    const guest = await guestAt(node);
    const isGone = (await guestAt(source)) === undefined;
    // The guest's process exits slightly before the source's migration session ends.
    const isOver = (await clientOf(cluster, source).migrations()).every(hasEnded);
    return guest?.state === 'running' && guest.workload !== null && isGone && isOver && guest;
  }, `the VM runs at ${node}`);
}

/** Starts a slow migration from `source` to b and kills `victim` once some memory was acknowledged. */
async function killInPrecopy(source: string, victim: string): Promise<MigrationPhase> {
  let phase: MigrationPhase = 'preflight';
  let killing: Promise<void> | null = null;
  const migration = clientOf(cluster, source).migrate(
    GUEST,
    { to: 'b', maxBandwidth: SLOW_BYTES_PER_SEC },
    (progress) => {
      if (killing !== null || progress.ackedBytes < KILL_AFTER_BYTES) return;
      // The rounds start without waiting for this record, but a restarted source needs it to
      // continue.
      if (!existsSync(join(cluster.directory, source, 'data/outgoing', progress.migrationId)))
        return;
      phase = progress.phase;
      killing = cluster.crash(victim);
    },
  );
  await assert.rejects(migration);
  assert.ok(killing !== null, 'the kill came before the end');
  await killing;
  return phase;
}

test('if the destination agent is killed in pre-copy and stays down, the VM keeps running at the source', async () => {
  assert.equal(await killInPrecopy('a', 'b'), 'precopy');
  const guest = await guestAt('a');
  assert.equal(guest?.state, 'running');
  assert.ok((guest?.workload?.longestGapMs ?? Infinity) < GAP_MS_MAX, 'it ran during the wait');
  assert.equal(guest?.workload?.invariantHeld, true);
  await cluster.restart('b');
  await ready(cluster);
  await untilEqual(() => guestAt('b'), undefined, 'the orphan of the attempt is gone');
});

test('a source agent killed in pre-copy finds its VM still running after a restart, and completes the migration', async () => {
  await clientOf(cluster, 'a').migrate(GUEST, { to: 'c', maxBandwidth: 0 }, () => {});
  const { operations: before } = await until(
    async () => (await guestAt('c'))?.workload,
    'the guest reports',
  );
  assert.equal(await killInPrecopy('c', 'c'), 'precopy');
  await cluster.restart('c');
  const migratedGuest = await arrived('c', 'b');
  assert.ok((migratedGuest.workload?.operations ?? 0) > before, 'it worked on without its agent');
  assert.equal(migratedGuest.workload?.invariantHeld, true);
  assert.equal(await guestAt('c'), undefined);
});

test('after the agent crashes of the preceding tests, the VM migrates back and is verified', async () => {
  const receipt = await clientOf(cluster, 'b').migrate(
    GUEST,
    { to: 'a', maxBandwidth: 0 },
    () => {},
  );
  assert.equal(receipt.verified, true);
  await until(async () => Boolean((await guestAt('a'))?.workload), 'the guest reports');
  const migratedGuest = await guestAt('a');
  assert.equal(migratedGuest?.state, 'running');
  assert.equal(migratedGuest?.workload?.invariantHeld, true);
  await until(async () => (await guestAt('b')) === undefined, 'the source forgets the VM');
});
