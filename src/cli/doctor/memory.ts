/**
 * Checks free memory, huge pages and dirty tracking. Tracking is tried on a few pages, because the
 * kernel version does not prove that it works.
 */

import {
  parseSysfsChoice,
  THP_SHMEM_SETTING_PATH,
} from '../../hypervisors/qemu/direct/huge-pages.ts';
import {
  probeWriteTrackingProblem,
  writeTrackingHint,
} from '../../hypervisors/vmm/direct/host-tracking.ts';
import { SHARED_RAM_EXAMPLE_ARGS } from '../../hypervisors/vmm/ram-arguments.ts';
import type { KernelTrackingBackend } from '../../ports/memory.ts';
import { formatBytes } from '../../util/units.ts';
import { type Finding, okFinding, warningFinding } from './finding.ts';
import type { DoctorHost } from './host.ts';

/** The default demo holds 128 MiB at the source and at the destination, beside three agents. */
const RECOMMENDED_FREE_MEMORY_BYTES = 2 ** 30;
const SHMEM_HUGE_PAGE_MODES: readonly string[] = ['always', 'within_size', 'advise', 'force'];

export function probeMemory(host: DoctorHost): readonly Finding[] {
  return [
    probeDirtyTracking(host),
    probeDirectPath(host),
    ...[probeFreeMemory(host), probeHugePages(host), probeLockedMemory(host)],
  ];
}

function probeDirtyTracking(host: DoctorHost): Finding {
  const name = 'dirty tracking';
  const pagemapScanError = dirtyTrackingErrorOf(host, 'pagemap-scan');
  if (pagemapScanError === null) {
    return okFinding(name, 'pagemap-scan: found exactly the pages that a test wrote');
  }
  const softDirtyError = dirtyTrackingErrorOf(host, 'soft-dirty');
  return softDirtyError === null
    ? warningFinding(
        name,
        `soft-dirty, pauses a VM briefly every round: ${pagemapScanError.message}`,
        writeTrackingHint(pagemapScanError, host.kernelRelease),
      )
    : warningFinding(
        name,
        `rehash, reads all memory every round: ${pagemapScanError.message}; ${softDirtyError.message}`,
        writeTrackingHint(pagemapScanError, host.kernelRelease),
      );
}

function probeDirectPath(host: DoctorHost): Finding {
  const name = "QEMU guests' memory";
  const problem = probeWriteTrackingProblem(host);
  return problem === null
    ? okFinding(name, `uses the direct path if the RAM is shared: ${SHARED_RAM_EXAMPLE_ARGS}`)
    : warningFinding(
        name,
        `uses QEMU's migration stream, which is slower: ${problem.reason}`,
        problem.fix,
      );
}

function dirtyTrackingErrorOf(host: DoctorHost, backend: KernelTrackingBackend): Error | null {
  try {
    host.tryWriteTracking(backend);
    return null;
  } catch (error) {
    return error instanceof Error ? error : new Error(String(error));
  }
}

function probeFreeMemory(host: DoctorHost): Finding {
  const available = meminfoBytes(host, 'MemAvailable');
  const value = `${formatBytes(available)} available of ${formatBytes(meminfoBytes(host, 'MemTotal'))}`;
  return available >= RECOMMENDED_FREE_MEMORY_BYTES
    ? okFinding('memory', value)
    : warningFinding(
        'memory',
        value,
        'The default demo holds 128 MiB twice; try: dwcp demo --size 64MiB',
      );
}

/**
 * The RAM that dwcp provides is on a tmpfs of its own, or else a memfd, which follows the host's
 * setting. The hugetlb pool matters only for a QEMU configured to use it.
 */
function probeHugePages(host: DoctorHost): Finding {
  const name = 'huge pages';
  const setting = parseSysfsChoice(host.readText(THP_SHMEM_SETTING_PATH) ?? '') ?? 'unsupported';
  const total = Math.round(meminfoBytes(host, 'HugePages_Total') / 1024);
  const free = Math.round(meminfoBytes(host, 'HugePages_Free') / 1024);
  const poolText = `pool ${free} free of ${total}`;
  const problem = host.whyHugeTmpfsFails();
  if (problem === null)
    return okFinding(name, `VMs get 2 MiB pages from a private tmpfs; ${poolText}`);
  const shmemText = `shared memory ${setting}, ${poolText}`;
  if (SHMEM_HUGE_PAGE_MODES.includes(setting))
    return okFinding(name, `VMs get 2 MiB pages: ${shmemText}`);
  const value = `VMs get 4 KiB pages, which are slower, unless they use the pool: ${problem}; ${shmemText}`;
  const runAsRootHint = setting === 'never' ? 'Run the agent as root with CAP_SYS_ADMIN, or: ' : '';
  const fix =
    setting === 'unsupported'
      ? 'Boot a kernel with CONFIG_TRANSPARENT_HUGEPAGE=y.'
      : `${runAsRootHint}echo advise > ${THP_SHMEM_SETTING_PATH}`;
  return total > 0 ? okFinding(name, value) : warningFinding(name, value, fix);
}

/** The locked-memory limit matters only for RDMA, which pins the memory that it registers. */
function probeLockedMemory(host: DoctorHost): Finding {
  const text = host.readText('/proc/self/limits') ?? '';
  const limit = /^Max locked memory\s+(\S+)/m.exec(text)?.[1] ?? 'unknown';
  const bytes = Number(limit);
  const value = Number.isFinite(bytes) ? formatBytes(bytes) : limit;
  const canLockUnlimitedMemory = limit === 'unlimited' || host.isRoot;
  if (canLockUnlimitedMemory || host.listDirectory('/sys/class/infiniband').length === 0) {
    return okFinding('locked memory', canLockUnlimitedMemory ? value : `${value}; enough for TCP`);
  }
  return warningFinding(
    'locked memory',
    `${value}: RDMA pins what it sends`,
    'ulimit -l unlimited (a systemd unit: LimitMEMLOCK=infinity)',
  );
}

function meminfoBytes(host: DoctorHost, key: string): number {
  const line = new RegExp(`^${key}:\\s+(\\d+)`, 'm').exec(host.readText('/proc/meminfo') ?? '');
  return Number(line?.[1] ?? 0) * 1024;
}
