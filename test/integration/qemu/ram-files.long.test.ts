/**
 * Direct-path migrations of guests whose RAM is in several files, in huge pages, in a replaced
 * file, or on a full file system.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdtempSync, renameSync, rmSync, statfsSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { readHugePagePools } from '../../../src/hypervisors/vmm/host/memory.ts';
import { allocatedSharedRamBytes, sharedFiles } from '../../../src/hypervisors/vmm/memory.ts';
import { HUGETLBFS_MAGIC } from '../../../src/hypervisors/vmm/ram-arguments.ts';
import { until } from '../../util/until.ts';
import {
  countsOn,
  type Hosts,
  LOUD,
  PAGES,
  start,
  startEndlessMigration,
  states,
  withHosts,
} from './hosts.ts';

const MIB = 2 ** 20;
const needsRoot = process.getuid?.() === 0 ? false : 'mounting a small tmpfs needs root';
const hasPool = readHugePagePools('/').some(
  ({ pageBytes, freeBytes }) => pageBytes === 2 * MIB && freeBytes >= 128 * MIB,
);

function backedBy(backend: string): readonly string[] {
  return LOUD.map((arg) => arg.replace('memory-backend-memfd', backend));
}

function smallTmpfs(t: TestContext, sizeBytes: number): string {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-small-'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${sizeBytes}`, 'tmpfs', directory]);
  t.after(() => {
    execFileSync('umount', ['--lazy', directory]);
    rmSync(directory, { recursive: true });
  });
  return directory;
}

/** Resolves with the guest's process at the destination. */
async function arrives(
  { a, b, watch }: Hosts,
  migration = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000, verify: 'strict' }, () => {}),
): Promise<number> {
  const { memory, memoryReason, comparedPages, differentPages } = await migration;
  assert.deepEqual([memory, memoryReason], ['direct', null]);
  assert.deepEqual([comparedPages, differentPages], [PAGES, 0]);
  await countsOn(watch, 10);
  assert.deepEqual([await states(a), await states(b)], [[], ['running']]);
  return (await b.guests())[0]?.pid ?? 0;
}

test('a VM with two NUMA nodes takes the direct path, and both nodes are preallocated at the destination', () =>
  withHosts(async (hosts) => {
    // The random data spans both NUMA nodes, whose ids sort in the opposite order to their guest
    // addresses.
    const nodes = ['low,size=24M', 'high,size=40M'].flatMap((node) => [
      ...['-object', `memory-backend-memfd,share=on,prealloc=on,id=${node}`],
      ...['-numa', `node,memdev=${node.split(',')[0]}`],
    ]);
    const machine = ['-machine', 'q35,accel=tcg', '-m', '64M', '-nodefaults'];
    await start(hosts, [...machine, ...nodes, ...LOUD.slice(LOUD.indexOf('-display'))]);
    const migration = hosts.a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, () => {});
    const pid = await arrives(hosts, migration);
    assert.deepEqual([sharedFiles(pid).length, allocatedSharedRamBytes(pid)], [2, 64 * MIB]);
  }));

test("preallocating one NUMA node at the destination leaves the other node's RAM sparse", () =>
  withHosts(async ({ a, b }) => {
    const nodes = ['low,size=24M,prealloc=on', 'high,size=40M'].flatMap((node) => [
      ...['-object', `memory-backend-memfd,share=on,id=${node}`],
      ...['-numa', `node,memdev=${node.split(',')[0]}`],
    ]);
    const machine = ['-machine', 'q35,accel=tcg', '-m', '64M', '-nodefaults'];
    await a.startGuest('qemu', 'vm', { args: [...machine, ...nodes, '-display', 'none'] });
    const { memory, verified } = await a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, () => {});
    assert.deepEqual([memory, verified], ['direct', true]);
    const filled = allocatedSharedRamBytes((await b.guests())[0]?.pid ?? 0);
    assert.ok(filled >= 24 * MIB && filled < 48 * MIB, `${filled} bytes of 64 MiB are allocated`);
  }));

test("strict verification does not allocate the holes in a VM's sparse RAM", () =>
  withHosts(async (hosts) => {
    await start(hosts, LOUD);
    const filled = allocatedSharedRamBytes(await arrives(hosts));
    assert.ok(filled >= 16 * MIB && filled < 32 * MIB, `${filled} bytes of 64 MiB are allocated`);
  }));

test(
  'a VM on huge pages takes the direct path, and has huge pages at the destination',
  { skip: !hasPool && 'this host has no 64 free huge pages of 2 MiB' },
  () =>
    withHosts(async (hosts) => {
      await start(hosts, backedBy('memory-backend-memfd,hugetlb=on,hugetlbsize=2M'));
      const types = sharedFiles(await arrives(hosts)).map(({ path }) => statfsSync(path).type);
      assert.deepEqual(types, [HUGETLBFS_MAGIC]);
    }),
);

test("replacing the file at a RAM file's path, before and during a migration, does not change the migrated memory", (t) =>
  withHosts(async (hosts) => {
    const file = `/dev/shm/dwcp-test-replaced-${process.pid}`;
    t.after(() => rmSync(file, { force: true }));
    const replace = (): void => {
      writeFileSync(`${file}.new`, Buffer.alloc(64 * MIB, 0xff));
      renameSync(`${file}.new`, file);
    };
    await start(hosts, backedBy(`memory-backend-file,mem-path=${file}`));
    replace();
    const { migration } = await startEndlessMigration(hosts.a);
    replace();
    await hosts.a.setMaxBandwidth('b', 0);
    await arrives(hosts, migration);
  }));

test(
  'a VM whose mem-path is a directory takes the direct path, and its space at the source is freed',
  { skip: needsRoot },
  (t) =>
    withHosts(async (hosts) => {
      const directory = smallTmpfs(t, 96 * MIB);
      await start(hosts, backedBy(`memory-backend-file,mem-path=${directory}`));
      const isEmpty = (): boolean => statfsSync(directory).bfree === statfsSync(directory).blocks;
      assert.ok(!isEmpty());
      await arrives(hosts);
      await until(isEmpty, 'the file is gone');
    }),
);

test('a VM migrates away from a source whose RAM tmpfs is full', { skip: needsRoot }, (t) =>
  withHosts(async (hosts) => {
    const directory = smallTmpfs(t, 32 * MIB);
    await start(hosts, backedBy(`memory-backend-file,mem-path=${join(directory, 'ram')}`));
    // The counter touches no new page after its first count.
    await countsOn(hosts.watch, 2);
    assert.throws(() => writeFileSync(join(directory, 'rest'), Buffer.alloc(32 * MIB)), /ENOSPC/);
    await arrives(hosts);
  }),
);

test(
  "a migration fails with that cause if the destination's RAM tmpfs fills up, and the VM stays at the source",
  { skip: needsRoot },
  (t) =>
    withHosts(async (hosts) => {
      const { a, b, watch } = hosts;
      const backend = `memory-backend-file,mem-path=${smallTmpfs(t, 24 * MIB)}`;
      // A memory backend that is not guest RAM makes the destination QEMU keep the source's paths.
      const spare = ['-object', `${backend},id=spare,size=1M,share=on`];
      await start(hosts, [...backedBy(backend), ...spare]);
      await countsOn(watch, 2);
      const migration = a.migrate('vm', { to: 'b', maxDowntimeMs: 5_000 }, () => {});
      await assert.rejects(migration, /destination QEMU was truncated, or its file system is full/);
      await countsOn(watch, 10);
      const isHome = async () => `${await states(a)}/${await states(b)}` === 'running/';
      await until(isHome, 'only the source lists the guest');
    }),
);
