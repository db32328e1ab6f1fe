/**
 * Reads a host's memory figures from the kernel. VMs of other managers, such as libvirt, count too,
 * because every VM takes RAM only on first touch. `root` is the directory that contains `/proc` and
 * `/sys`.
 */
import { readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { textOf } from './vmm/find-process.ts';
import { allocatedBytes, type MappedFile, sharedFiles } from './vmm/memory.ts';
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
const MAY_SHARE_RAM = /memory-backend-(?:file|memfd|shm)|dwcp-guest\0/;

/** What is slow to find out about a VM's process, and lasts as long as it does. */
interface KnownVm {
  readonly commandLine: string;
  readonly promisedBytes: number;
  files: readonly MappedFile[];
}

/** The VMs of the last reading, by their directory in `/proc`. */
let knownVms = new Map<string, KnownVm>();

/** `MemAvailable`, which excludes the pools of huge pages. */
export function availableBytes(root: string): number {
  return fieldBytes(join(root, 'proc/meminfo'), /^MemAvailable:\s+(\d+)/m);
}

/** The host's memory without the pools of huge pages. */
export function smallPagesTotalBytes(root: string): number {
  const meminfo = join(root, 'proc/meminfo');
  return fieldBytes(meminfo, /^MemTotal:\s+(\d+)/m) - fieldBytes(meminfo, /^Hugetlb:\s+(\d+)/m);
}

export function hugePages(root: string): readonly HugePages[] {
  return listDirectory(join(root, POOLS)).flatMap((name) => {
    const [, kib] = /^hugepages-(\d+)kB$/.exec(name) ?? [];
    if (kib === undefined) return [];
    const count = (key: string): number => Number(textOf(join(root, POOLS, name, key)));
    const pageBytes = Number(kib) * 1024;
    const availablePages = count('free_hugepages') - count('resv_hugepages');
    const onDemand = count('nr_overcommit_hugepages') - count('surplus_hugepages');
    const pages = availablePages + Math.max(0, onDemand);
    return [{ pageBytes, freeBytes: Math.max(0, pages) * pageBytes }];
  });
}

/**
 * The memory that this host's VMs are entitled to but have not touched yet, excluding huge pages.
 */
export function untouchedBytes(root: string): number {
  const pids = listDirectory(join(root, 'proc')).map(Number).filter(Number.isInteger);
  const before = knownVms;
  knownVms = new Map();
  return pids.reduce((sum, pid) => {
    const directory = join(root, 'proc', String(pid));
    const commandLine = textOf(`${directory}/cmdline`);
    const known = before.get(directory);
    const vm = known?.commandLine === commandLine ? known : knownVmOf(commandLine, pid);
    if (vm.promisedBytes === 0) return sum;
    knownVms.set(directory, vm);
    // Pages written into a shared RAM file take memory before they appear in the VM's RSS.
    const touchedBytes = Math.max(residentBytes(root, pid), filledBytesOf(vm, pid, root));
    return sum + Math.max(0, vm.promisedBytes - touchedBytes);
  }, 0);
}

function knownVmOf(commandLine: string, pid: number): KnownVm {
  const promisedBytes = configuredMemoryBytes(commandLine.split('\0').slice(0, -1), pid);
  return { commandLine, promisedBytes, files: [] };
}

/** Searches the process again unless the known files are still open, and hold all its RAM. */
function filledBytesOf(vm: KnownVm, pid: number, root: string): number {
  if (!MAY_SHARE_RAM.test(vm.commandLine)) return 0;
  const coveredBytes = vm.files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const known = coveredBytes >= vm.promisedBytes ? allocatedBytes(vm.files) : null;
  if (known !== null) return known;
  try {
    vm.files = sharedFiles(pid, root);
  } catch {
    vm.files = []; // The process is gone, or not ours to inspect.
  }
  return allocatedBytes(vm.files) ?? 0;
}

function configuredMemoryBytes([program = '', ...args]: readonly string[], pid: number): number {
  const name = basename(program);
  if (name === MEMORY_GUEST) return Number(args[args.indexOf('--size') + 1]) || 0;
  if (!QEMU.test(name)) return 0;
  const small = ramParts(args, pid).filter(({ hugePageBytes }) => hugePageBytes === 0);
  return small.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

function residentBytes(root: string, pid: number): number {
  return fieldBytes(join(root, `proc/${pid}/status`), /^VmRSS:\s+(\d+)/m);
}

/** A field that the kernel reports in kB, in bytes; 0 if the file is gone. */
function fieldBytes(path: string, field: RegExp): number {
  return Number(field.exec(textOf(path))?.[1] ?? 0) * 1024;
}

function listDirectory(directory: string): readonly string[] {
  try {
    return readdirSync(directory);
  } catch {
    return [];
  }
}
