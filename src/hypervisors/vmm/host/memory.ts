/**
 * Reads a host's memory figures from the kernel. VMs of other managers, such as libvirt, count too,
 * because every VM takes RAM only on first touch. `root` is the directory that contains `/proc` and
 * `/sys`.
 */

import { basename, join } from 'node:path';
import { HOST_FILES } from '../../../system/host-files.ts';
import type { InterruptibleWork } from '../../../util/slices.ts';
import { linkTargetOf, readTextOrEmpty } from '../../process/find.ts';
import { isQemuProgram } from '../../process/programs.ts';
import { allocatedBytes, type MappedFile, sharedFiles } from '../memory.ts';
import { ramParts } from '../ram-arguments.ts';

export interface HugePagePool {
  readonly pageBytes: number;
  /** Bytes neither used nor reserved, including the surplus pages that the kernel may allocate on demand. */
  readonly freeBytes: number;
}

const HUGE_PAGE_POOLS_PATH = 'sys/kernel/mm/hugepages';
const MEMORY_GUEST_PROGRAM = 'dwcp-guest';
const SHARED_RAM_ARGS_PATTERN = /memory-backend-(?:file|memfd|shm)|dwcp-guest\0/;

/** What is slow to find out about a VM's process, and lasts as long as it does. */
interface CachedVmProcess {
  readonly commandLine: string;
  readonly configuredRamBytes: number;
  sharedRamFiles: readonly MappedFile[];
}

/** The VMs of the last reading, by their directory in `/proc`. */
let cachedVmsByProcPath = new Map<string, CachedVmProcess>();

/** `MemAvailable`, which excludes the pools of huge pages. */
export function memAvailableBytes(root: string): number {
  return readKbFieldAsBytes(join(root, 'proc/meminfo'), /^MemAvailable:\s+(\d+)/m);
}

/** The host's memory without the pools of huge pages. */
export function smallPagesTotalBytes(root: string): number {
  const meminfo = join(root, 'proc/meminfo');
  return (
    readKbFieldAsBytes(meminfo, /^MemTotal:\s+(\d+)/m) -
    readKbFieldAsBytes(meminfo, /^Hugetlb:\s+(\d+)/m)
  );
}

export function readHugePagePools(root: string): readonly HugePagePool[] {
  return HOST_FILES.listDirectory(join(root, HUGE_PAGE_POOLS_PATH)).flatMap((name) => {
    const [, kib] = /^hugepages-(\d+)kB$/.exec(name) ?? [];
    if (kib === undefined) return [];
    const count = (key: string): number =>
      Number(readTextOrEmpty(join(root, HUGE_PAGE_POOLS_PATH, name, key)));
    const pageBytes = Number(kib) * 1024;
    const availablePages = count('free_hugepages') - count('resv_hugepages');
    const onDemandPages = count('nr_overcommit_hugepages') - count('surplus_hugepages');
    const pages = availablePages + Math.max(0, onDemandPages);
    return [{ pageBytes, freeBytes: Math.max(0, pages) * pageBytes }];
  });
}

/**
 * The memory that this host's VMs are entitled to but have not touched yet, excluding huge pages.
 */
export function* untouchedVmRamBytes(root: string): InterruptibleWork<number> {
  const proc = join(root, 'proc');
  const vms = new Map<string, CachedVmProcess>();
  let untouchedBytes = 0;
  for (const pid of userSpacePids(proc)) {
    yield;
    const directory = `${proc}/${pid}`;
    const commandLine = readTextOrEmpty(`${directory}/cmdline`);
    const known = cachedVmsByProcPath.get(directory);
    const vm =
      known?.commandLine === commandLine ? known : describeVmProcess(commandLine, pid, proc);
    if (vm.configuredRamBytes === 0) continue;
    vms.set(directory, vm);
    // Pages written into a shared RAM file take memory before they appear in the VM's RSS.
    const touchedBytes = Math.max(residentBytes(root, pid), allocatedSharedRamBytes(vm, pid, root));
    untouchedBytes += Math.max(0, vm.configuredRamBytes - touchedBytes);
  }
  cachedVmsByProcPath = vms;
  return untouchedBytes;
}

/** Most processes are the kernel's threads, of which a large host has thousands. */
function userSpacePids(proc: string): readonly number[] {
  // In a container, process 2 is an ordinary one.
  const seesKernelThreads = readTextOrEmpty(`${proc}/2/comm`) === 'kthreadd\n';
  const kernelThreads = new Set(
    seesKernelThreads ? readTextOrEmpty(`${proc}/2/task/2/children`).split(' ') : [],
  );
  return HOST_FILES.listDirectory(proc)
    .filter((name) => !kernelThreads.has(name))
    .map(Number)
    .filter(Number.isInteger);
}

function describeVmProcess(commandLine: string, pid: number, proc: string): CachedVmProcess {
  const configuredRamBytes = configuredMemoryBytes(commandLine.split('\0').slice(0, -1), pid, proc);
  return { commandLine, configuredRamBytes, sharedRamFiles: [] };
}

/** Searches the process again unless the known files are still open, and hold all its RAM. */
function allocatedSharedRamBytes(vm: CachedVmProcess, pid: number, root: string): number {
  if (!SHARED_RAM_ARGS_PATTERN.test(vm.commandLine)) return 0;
  const sharedRamFilesBytes = vm.sharedRamFiles.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  try {
    const known =
      sharedRamFilesBytes >= vm.configuredRamBytes ? allocatedBytes(vm.sharedRamFiles) : null;
    if (known !== null) return known;
    vm.sharedRamFiles = sharedFiles(pid, root);
    return allocatedBytes(vm.sharedRamFiles) ?? 0;
  } catch {
    vm.sharedRamFiles = []; // The process is gone or not ours to inspect.
    return 0;
  }
}

function configuredMemoryBytes(
  [program = '', ...args]: readonly string[],
  pid: number,
  proc: string,
): number {
  const name = basename(program);
  if (name === MEMORY_GUEST_PROGRAM) return Number(args[args.indexOf('--size') + 1]) || 0;
  // This runs for every process of the host, and few have that option.
  const binary = args.includes('-m') ? linkTargetOf(`${proc}/${pid}/exe`) : '';
  if (!isQemuProgram(name, binary)) return 0;
  const smallPageParts = ramParts(args, pid).filter(({ hugePageBytes }) => hugePageBytes === 0);
  return smallPageParts.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

function residentBytes(root: string, pid: number): number {
  return readKbFieldAsBytes(join(root, `proc/${pid}/status`), /^VmRSS:\s+(\d+)/m);
}

/** A field that the kernel reports in kB, in bytes; 0 if the file is gone. */
function readKbFieldAsBytes(path: string, field: RegExp): number {
  return Number(field.exec(readTextOrEmpty(path))?.[1] ?? 0) * 1024;
}
