/**
 * Reads a host's memory figures from the kernel. VMs of other managers, such as libvirt, count too,
 * because every VM takes RAM only on first touch. `root` is the directory that contains `/proc` and
 * `/sys`.
 */
import { readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { textOf } from './vmm/find-process.ts';
import { filledBytes } from './vmm/memory.ts';
import { ramParts } from './vmm/ram-arguments.ts';

export interface HugePages {
  readonly pageBytes: number;
  /** Bytes neither used nor reserved, including the surplus pages that the kernel may allocate on demand. */
  readonly freeBytes: number;
}

const POOLS = 'sys/kernel/mm/hugepages';
/** The names that distributions give the QEMU binary. */
const QEMU = /^(?:qemu-system-.+|qemu-kvm|kvm)$/;
const MEMORY_GUEST = 'dwcp-guest';

/** `MemAvailable`, which excludes the pools of huge pages. */
export function availableBytes(root: string): number {
  return fieldsBytes(join(root, 'proc/meminfo'), ['MemAvailable']);
}

/** The host's memory without the pools of huge pages. */
export function smallPagesTotalBytes(root: string): number {
  const meminfo = join(root, 'proc/meminfo');
  return fieldsBytes(meminfo, ['MemTotal']) - fieldsBytes(meminfo, ['Hugetlb']);
}

export function hugePages(root: string): readonly HugePages[] {
  return namesIn(join(root, POOLS)).flatMap((name) => {
    const [, kib] = /^hugepages-(\d+)kB$/.exec(name) ?? [];
    if (kib === undefined) return [];
    const count = (key: string): number => Number(textOf(join(root, POOLS, name, key)));
    const pageBytes = Number(kib) * 1024;
    const left = count('free_hugepages') - count('resv_hugepages');
    const onDemand = count('nr_overcommit_hugepages') - count('surplus_hugepages');
    const pages = left + Math.max(0, onDemand);
    return [{ pageBytes, freeBytes: Math.max(0, pages) * pageBytes }];
  });
}

/**
 * The memory that this host's VMs are entitled to but have not touched yet, excluding huge pages.
 */
export function untouchedBytes(root: string): number {
  const pids = namesIn(join(root, 'proc')).map(Number).filter(Number.isInteger);
  return pids.reduce((sum, pid) => {
    const args = textOf(join(root, 'proc', String(pid), 'cmdline'))
      .split('\0')
      .slice(0, -1);
    const promisedBytes = promised(args, pid);
    if (promisedBytes === 0) return sum;
    // Pages written into a shared RAM file take memory before they appear in the VM's RSS.
    const touchedBytes = Math.max(residentBytes(root, pid), filledBytes(pid, root));
    return sum + Math.max(0, promisedBytes - touchedBytes);
  }, 0);
}

function promised([program = '', ...args]: readonly string[], pid: number): number {
  const name = basename(program);
  if (name === MEMORY_GUEST) return Number(args[args.indexOf('--size') + 1]) || 0;
  if (!QEMU.test(name)) return 0;
  const small = ramParts(args, pid).filter(({ hugePageBytes }) => hugePageBytes === 0);
  return small.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

function residentBytes(root: string, pid: number): number {
  return fieldsBytes(join(root, `proc/${pid}/status`), ['VmRSS']);
}

/** Sums fields that the kernel reports in kB, and returns bytes; 0 if the file is gone. */
function fieldsBytes(path: string, fields: readonly string[]): number {
  const lines = textOf(path).split('\n');
  const values = lines.filter((line) => fields.includes(line.split(':')[0] ?? ''));
  return values.reduce((sum, line) => sum + Number(line.split(/\s+/)[1]), 0) * 1024;
}

function namesIn(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}
