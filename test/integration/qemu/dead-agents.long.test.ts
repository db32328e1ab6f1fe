import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import type { MigrationProgress } from '../../../src/api.ts';
import { allocatedSharedRamBytes, sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { makeQcow2 } from '../../disks/images.ts';
import { ready } from '../../util/cluster.ts';
import { until, untilEqual } from '../../util/until.ts';
import {
  AGENT_BACK_WITHIN_MS,
  countsOn,
  type DataPathName,
  FAULTY_WAYS,
  type Hosts,
  LOUD,
  NOISY,
  PAGES,
  processesOf,
  qemuDirectories,
  start,
  states,
  withHosts,
} from './hosts.ts';

const SLOW_BYTES_PER_SEC = 50_000;

/**
 * Starts a migration slow enough to last for seconds, and resolves partway through it. QEMU sees
 * dwcp's send window rather than the link's speed, so it may already have paused the guest.
 */
async function startMigration(
  hosts: Hosts,
  dataPath: DataPathName,
): Promise<{ readonly rejected: Promise<void>; readonly reportsWhileStopped: readonly string[] }> {
  const { a } = hosts;
  await start(hosts, NOISY, dataPath);
  let hasStarted = (): void => {};
  const started = new Promise<void>((resolve) => {
    hasStarted = resolve;
  });
  const reportsWhileStopped: string[] = [];
  const onProgress = ({ migrationId, phase, wireBytes, reason }: MigrationProgress): void => {
    if (phase === 'stopAndCopy') reportsWhileStopped.push(reason);
    const isUnderWay = phase === 'precopy' || phase === 'stopAndCopy';
    if (!isRecorded(hosts, 'a/data/outgoing', migrationId)) return;
    if (isUnderWay && wireBytes > 100_000) hasStarted();
  };
  const migration = a.migrate('vm', { to: 'b', maxBandwidth: SLOW_BYTES_PER_SEC }, onProgress);
  const rejected = assert.rejects(migration, { code: 'ERR_DWCP_PEER_UNREACHABLE' });
  // The promise is awaited later. An early rejection must not kill the process before cleanup.
  rejected.catch(() => {});
  await Promise.race([
    started,
    migration.then(() => assert.fail('the move ended before its midst')),
  ]);
  assert.equal(qemuDirectories(hosts.cluster, 1).length, 1, 'the destination QEMU waits');
  return { rejected, reportsWhileStopped };
}

/**
 * A migration survives an agent's death only if that agent has stored its record, and the rounds do
 * not wait for that.
 */
function isRecorded({ cluster }: Hosts, directory: string, migrationId: string): boolean {
  return existsSync(join(cluster.directory, directory, migrationId));
}

async function assertMigrationSucceeds({ cluster, a, b, watch }: Hosts): Promise<void> {
  await ready(cluster);
  const receipt = await a.migrate('vm', { to: 'b' }, () => {});
  assert.equal(receipt.verified, true);
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  await untilEqual(() => qemuDirectories(cluster, 0), [], 'the source left nothing behind');
}

async function destinationDies(hosts: Hosts, dataPath: DataPathName): Promise<void> {
  const { rejected, reportsWhileStopped } = await startMigration(hosts, dataPath);
  await hosts.cluster.crash('b');
  await rejected;
  // With the guest paused, the source waits only for the allowed downtime (under a second), not for
  // the link's grace period (two seconds).
  assert.doesNotMatch(reportsWhileStopped.join('\n'), /is down for \S+ s of [1-9]/);
  await countsOn(hosts.watch, 10);
  await hosts.cluster.restart('b');
  await until(
    () => qemuDirectories(hosts.cluster, 1).length === 0,
    'the destination QEMU and its folder are gone',
  );
  await assertMigrationSucceeds(hosts);
}

async function sourceDies(hosts: Hosts, dataPath: DataPathName): Promise<void> {
  const { rejected } = await startMigration(hosts, dataPath);
  await hosts.cluster.crash('a');
  await rejected;
  const [destination] = processesOf(hosts.cluster, 1);
  // If QEMU had already paused the guest, it stays paused until its agent is back and the log
  // confirms the owner.
  await hosts.cluster.restart('a');
  const continued = await until(
    async () => (await hosts.a.migrations())[0],
    'the restarted agent continues the migration',
  );
  assert.equal(continued.maxBandwidth, SLOW_BYTES_PER_SEC);
  await hosts.a.limitMigration(continued.migrationId, 0);
  await until(async () => (await states(hosts.b)).join() === 'running', 'its move goes on');
  await countsOn(hosts.watch, 10);
  const [guest] = await hosts.b.guests();
  assert.notEqual(guest?.pid, destination, 'the first destination QEMU ended with its stream');
  await until(
    () => qemuDirectories(hosts.cluster, 0).length === 0,
    'the source left nothing behind',
  );
  await untilEqual(
    () => qemuDirectories(hosts.cluster, 1).length,
    1,
    'nor did the first destination QEMU',
  );
}

/** A RAM file is alone on its tmpfs, so a later one may get the same inode and device numbers. */
function ramOf(pid = 0): readonly string[] {
  return sharedFiles(pid).map(({ path, device, inode }) => {
    return `${device} ${inode} ${statSync(path, { bigint: true }).birthtimeNs}`;
  });
}

async function destinationComesBack(hosts: Hosts, dataPath: DataPathName): Promise<void> {
  const { cluster, a, b, watch } = hosts;
  await start(hosts, LOUD, dataPath);
  await a.setMaxBandwidth('b', 500_000);
  let crashing: Promise<void> | null = null;
  // A busy machine may load the VM too slowly for a shorter downtime.
  const options = { to: 'b', maxDowntimeMs: 5_000 } as const;
  const migration = a.migrate('vm', options, ({ migrationId, phase, ackedBytes }) => {
    if (dataPath === 'direct' && !isRecorded(hosts, 'b/data/incoming', migrationId)) return;
    if (phase === 'precopy' && ackedBytes > 500_000) crashing ??= cluster.crash('b');
  });
  await until(() => crashing !== null, 'pages come');
  await crashing;
  const ram = dataPath === 'direct' ? ramOf(processesOf(cluster, 1)[0]) : null;
  await countsOn(watch, 10);
  await a.setMaxBandwidth('b', 0);
  await cluster.restart('b');
  const { restarts, verified, comparedPages } = await migration;
  assert.deepEqual(
    { restarts, verified, comparedPages },
    { restarts: 1, verified: true, comparedPages: PAGES },
  );
  const [arrived] = await b.guests();
  if (dataPath === 'direct') {
    assert.deepEqual(ramOf(arrived?.pid), ram, 'the RAM was kept');
    assert.ok(
      allocatedSharedRamBytes(arrived?.pid ?? 0) < 48 * 2 ** 20,
      'its holes are holes still',
    );
  }
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  await untilEqual(
    () => qemuDirectories(cluster, 1).length,
    1,
    'the orphan and its folder are gone',
  );
}

for (const { dataPath, mode } of FAULTY_WAYS) {
  const way = `${dataPath}, ${mode}`;
  test(`kill -9 of the destination agent in mid-stream (${way}): the VM keeps running, the destination QEMU is removed, the next migration succeeds`, () =>
    withHosts((hosts) => destinationDies(hosts, dataPath), mode));
  test(`kill -9 and restart of the destination agent (${way}): the same migration continues with a new destination QEMU`, () =>
    withHosts((hosts) => destinationComesBack(hosts, dataPath), mode, AGENT_BACK_WITHIN_MS));
  test(`kill -9 of the source agent in mid-stream (${way}): the VM keeps running, and the restarted agent migrates it to a new destination QEMU`, () =>
    withHosts((hosts) => sourceDies(hosts, dataPath), mode, AGENT_BACK_WITHIN_MS));
}

test('a migration with local disks keeps the pages and blocks already sent when either agent restarts', () =>
  withHosts(
    async (hosts) => {
      const { cluster, a, b, watch } = hosts;
      const raw = join(cluster.directory, 'disk.raw');
      writeFileSync(raw, randomBytes(2 ** 18));
      const qcow2 = await makeQcow2(join(cluster.directory, 'disk.qcow2'), 2 ** 20);
      await start(hosts, [
        ...LOUD,
        ...['-drive', `id=vda,if=virtio,format=raw,file=${raw}`],
        ...['-drive', `id=vdb,if=virtio,format=qcow2,file=${qcow2}`],
      ]);
      const options = { to: 'b', disks: 'copy', maxDowntimeMs: 5_000 } as const;
      for (const [client, from, to, victim] of [
        [a, 'a', 'b', 'b'],
        [b, 'b', 'a', 'b'],
      ] as const) {
        await client.setMaxBandwidth(to, 500_000);
        let isMidway = false;
        const migration = client.migrate(
          'vm',
          { ...options, to },
          ({ migrationId, ackedBytes }) => {
            const records = [`${from}/data/outgoing`, `${to}/data/incoming`];
            isMidway ||=
              ackedBytes > 600_000 && records.every((each) => isRecorded(hosts, each, migrationId));
          },
        );
        migration.catch(() => {});
        await until(() => isMidway, 'the disks have arrived, and some pages');
        const ram = () => processesOf(cluster, to === 'a' ? 0 : 1).flatMap((pid) => ramOf(pid));
        const before = ram();
        await cluster.crash(victim);
        if (victim === to) await client.setMaxBandwidth(to, 0);
        await cluster.restart(victim);
        const receipt = async () =>
          (await client.migrations()).find((each) => each.receipt?.to === to)?.receipt;
        await until(async () => Boolean(await receipt()), 'the migration ends');
        const { memory, restarts, verified, disks = [] } = (await receipt()) ?? {};
        assert.deepEqual([memory, restarts, verified], ['direct', 1, true]);
        assert.deepEqual(
          disks.map((disk) => [disk.verified, disk.wireBytes < 2 ** 16]),
          [
            [true, true],
            [true, true],
          ],
        );
        assert.deepEqual(ram(), before, 'the RAM was kept');
        await countsOn(watch, 10);
        await untilEqual(
          () => qemuDirectories(cluster, from === 'a' ? 0 : 1),
          [],
          'the source is gone',
        );
      }
    },
    'datacenter',
    AGENT_BACK_WITHIN_MS,
  ));

test('a restarted agent clears a leftover record that says dwcp paused a VM, if the VM is in fact running', () =>
  withHosts(async (hosts) => {
    const { cluster } = hosts;
    await start(hosts, NOISY);
    await cluster.crash('a');
    const [directory = ''] = qemuDirectories(cluster, 0);
    const pauseCausePath = join(cluster.dataDirs[0] ?? '', 'qemu-guests', directory, 'standing');
    writeFileSync(pauseCausePath, 'stopped');
    await cluster.restart('a');
    await until(
      () => readFileSync(pauseCausePath, 'utf8') === 'own',
      'the agent settles the guest',
    );
  }));
