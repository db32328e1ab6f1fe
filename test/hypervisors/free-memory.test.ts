import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterEach, test } from 'node:test';
import {
  committableWithHugePagesBytes,
  freeMemoryBytes,
  memoryShortageError,
  reserveMemory,
} from '../../src/hypervisors/vmm/host/free-memory.ts';
import { formatDeviceNumber, sharedFileOnServer } from '../../src/hypervisors/vmm/memory.ts';
import { runToCompletion } from '../../src/util/slices.ts';

const GIB = 2 ** 30;
const KIB_PER_GIB = 2 ** 20;
const HUGE_PAGE_BYTES = 2 ** 21;
const SMALL = (gib: number) => [{ sizeBytes: gib * GIB, hugePageBytes: 0 }];
const HUGE = (gib: number) => [{ sizeBytes: gib * GIB, hugePageBytes: HUGE_PAGE_BYTES }];

const hosts: string[] = [];
afterEach(() => {
  for (const host of hosts.splice(0)) rmSync(host, { recursive: true });
});

interface Process {
  readonly args: readonly string[];
  readonly touchedGib: number;
}

/**
 * Creates a fake `/proc` and `/sys` for a host with `freeGib` of free memory and these processes.
 * Returns their root.
 */
function host(freeGib: number, processes: readonly Process[] = []): string {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-room-'));
  hosts.push(root);
  const meminfo = `MemTotal: 999999999 kB\nMemAvailable: ${freeGib * KIB_PER_GIB} kB\n`;
  plant(root, 'proc/meminfo', meminfo);
  for (const [index, { args, touchedGib }] of processes.entries()) {
    plant(root, `proc/${index + 1}/cmdline`, `${args.join('\0')}\0`);
    plant(root, `proc/${index + 1}/status`, `VmRSS:\t${touchedGib * KIB_PER_GIB} kB\n`);
  }
  return root;
}

interface Pool {
  readonly freeGib: number;
  readonly reservedGib?: number;
  readonly onDemandGib?: number;
}

function plantPool(root: string, { freeGib, reservedGib = 0, onDemandGib = 0 }: Pool): string {
  const pages = (gib: number): string => `${(gib * GIB) / HUGE_PAGE_BYTES}\n`;
  const directory = 'sys/kernel/mm/hugepages/hugepages-2048kB';
  plant(root, `${directory}/free_hugepages`, pages(freeGib));
  plant(root, `${directory}/resv_hugepages`, pages(reservedGib));
  plant(root, `${directory}/nr_overcommit_hugepages`, pages(onDemandGib));
  plant(root, `${directory}/surplus_hugepages`, '0\n');
  return root;
}

function plant(root: string, path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

test('RAM that any VM on the host has not touched yet does not count as free, even if dwcp did not start the VM', () => {
  const managed = '-name guest=web -machine q35 -m size=8388608k -display none'.split(' ');
  const modules = [
    ...['-m', '2G,slots=2,maxmem=8G', '-object', 'memory-backend-ram,id=m0,size=3G'],
    ...['-device', 'pc-dimm,memdev=m0'],
  ];
  const root = host(100, [
    { args: ['/usr/bin/qemu-system-x86_64', ...managed], touchedGib: 3 },
    { args: ['/usr/bin/kvm', '-id', '100', '-m', '4096'], touchedGib: 4 },
    { args: ['/usr/libexec/qemu-kvm', ...modules], touchedGib: 0 },
    { args: ['/opt/dwcp/dwcp-guest', '--name', 'x', '--size', String(6 * GIB)], touchedGib: 5 },
    { args: ['grep', '-m', '50000', 'qemu-system-x86_64'], touchedGib: 0 },
  ]);
  assert.equal(freeMemoryBytes(root), (100 - 5 - 0 - 5 - 1) * GIB);
});

test("free memory accounting finds a VM's RAM file in /proc/PID/maps, and caches it until its descriptor changes", () => {
  const backend = ['-object', 'memory-backend-file,id=ram,size=1M,share=on,mem-path=/dev/shm'];
  const args = ['qemu-system-x86_64', ...backend, '-machine', 'q35,memory-backend=ram'];
  const root = host(1, [{ args, touchedGib: 0 }]);
  const fd = (number: number): string => join(root, `proc/1/fd/${number}`);
  const untouchedKib = (): number => (GIB - freeMemoryBytes(root)) / 1024;
  const fill = (kib: number): void => plant(root, 'proc/1/fd/7', 'x'.repeat(kib * 1024));
  const map = (number: number): void => {
    const { dev, ino } = statSync(fd(number));
    plant(root, 'proc/1/maps', `100000-200000 rw-s 00000000 ${formatDeviceNumber(dev)} ${ino}\n`);
  };
  fill(256);
  plant(root, 'proc/1/maps', '');
  assert.equal(untouchedKib(), 1024, 'QEMU is still starting');
  map(7);
  assert.equal(untouchedKib(), 768);
  rmSync(join(root, 'proc/1/maps'));
  fill(512);
  assert.equal(untouchedKib(), 512, 'the file is known');
  renameSync(fd(7), fd(8));
  fill(1024);
  map(8);
  assert.equal(untouchedKib(), 512, 'another file has its descriptor');
  rmSync(fd(8));
  map(7);
  const [major, minor] = formatDeviceNumber(statSync(fd(7)).dev)
    .split(':')
    .map((part) => Number.parseInt(part, 16));
  plant(root, 'proc/1/mountinfo', `40 1 ${major}:${minor} / /ram rw - nfs4 server:/ram rw\n`);
  assert.equal(untouchedKib(), 1024, 'a file on a server is not looked at');
});

test('a RAM file on a server is named, so that the user learns why it is not used', () => {
  const root = host(1, []);
  plant(root, 'proc/1/maps', '100000-200000 rw-s 00000000 00:2a 7   /ram/web\n');
  const nameOn = (type: string, sizeBytes: number): string | undefined => {
    plant(root, 'proc/1/mountinfo', `40 1 0:42 / /ram rw - ${type} ram rw\n`);
    return sharedFileOnServer(1, sizeBytes, root);
  };
  assert.equal(nameOn('nfs4', 0x100000), '/ram/web');
  assert.equal(nameOn('nfs4', GIB), undefined);
  assert.equal(nameOn('tmpfs', 0x100000), undefined);
});

test('free memory accounting skips the children of pid 2 only if pid 2 is kthreadd', () => {
  const root = host(4, [{ args: ['qemu-system-x86_64', '-m', '1G'], touchedGib: 0 }]);
  plant(root, 'proc/2/task/2/children', '1 ');
  plant(root, 'proc/2/comm', 'node\n');
  assert.equal(freeMemoryBytes(root), 3 * GIB);
  plant(root, 'proc/2/comm', 'kthreadd\n');
  assert.equal(freeMemoryBytes(root), 4 * GIB);
});

test('a VM backed by huge pages does not reduce the free ordinary memory', () => {
  const backend = 'memory-backend-memfd,id=ram,size=8G,share=on,hugetlb=on,hugetlbsize=2M';
  const args = ['qemu-system-x86_64', '-m', '8G', '-object', backend];
  const machine = ['-machine', 'q35,memory-backend=ram'];
  const root = host(4, [{ args: [...args, ...machine], touchedGib: 0 }]);
  assert.equal(freeMemoryBytes(root), 4 * GIB);
});

test('free huge pages count as free memory only for a VM that uses huge pages', () => {
  const root = plantPool(host(4), { freeGib: 20, reservedGib: 4 });
  assert.equal(memoryShortageError('db', HUGE(16), { root }), null);
  assert.equal(runToCompletion(committableWithHugePagesBytes({ root })), 20 * GIB);
  const refusal = memoryShortageError('db', SMALL(16), { root });
  assert.equal(refusal?.code, 'ERR_DWCP_NO_ROOM');
  assert.match(refusal.message, /"db" needs 16\.0 GiB, and 4\.0 GiB are free and unreserved/);
  assert.match(
    refusal.hint ?? '',
    /another host\. Its 16\.0 GiB of free huge pages can be used only/,
  );
});

test('the refusal of a VM for lack of huge pages says how many are missing and which sysfs file adds them', () => {
  const root = plantPool(host(64), { freeGib: 1 });
  const refusal = memoryShortageError('db', HUGE(2), { root });
  assert.match(refusal?.message ?? '', /2\.0 GiB in huge pages of 2\.0 MiB, and 1\.0 GiB of these/);
  assert.match(refusal?.hint ?? '', /hugepages-2048kB\/nr_hugepages by 512 on/);
  assert.equal(memoryShortageError('db', HUGE(2), { root: host(64) })?.code, 'ERR_DWCP_NO_ROOM');
});

test('huge pages that the kernel can allocate on demand count as free', () => {
  const root = plantPool(host(64), { freeGib: 0, onDemandGib: 8 });
  assert.equal(memoryShortageError('db', HUGE(8), { root }), null);
});

test('memory reserved for an incoming migration does not count as free until the reservation is released', () => {
  const root = host(100);
  const release = reserveMemory(50 * GIB);
  const reservedBytes = 100 * GIB - freeMemoryBytes(root);
  release();
  release();
  assert.equal(reservedBytes, 50 * GIB);
  assert.equal(freeMemoryBytes(root), 100 * GIB);
});

test('memoryOvercommit adds a share of the non-huge-page memory to the capacity, and a refusal mentions it', () => {
  const root = host(0, [{ args: ['qemu-system-x86_64', '-m', '100G'], touchedGib: 10 }]);
  const fields = Object.entries({ MemTotal: 120, Hugetlb: 20, MemAvailable: 80 });
  plant(
    root,
    'proc/meminfo',
    fields.map(([key, gib]) => `${key}: ${gib * KIB_PER_GIB} kB\n`).join(''),
  );
  assert.equal(runToCompletion(committableWithHugePagesBytes({ root })), 0);
  assert.match(memoryShortageError('db', SMALL(1), { root })?.hint ?? '', /raise memoryOvercommit/);
  const generous = { root, memoryOvercommit: 1.5 };
  assert.equal(runToCompletion(committableWithHugePagesBytes(generous)), 40 * GIB);
  assert.equal(memoryShortageError('db', SMALL(40), generous), null);
  assert.match(
    memoryShortageError('db', SMALL(41), generous)?.message ?? '',
    /40\.0 GiB .* of 1\.5$/,
  );
  assert.equal(memoryShortageError('db', HUGE(1), generous)?.code, 'ERR_DWCP_NO_ROOM');
});
