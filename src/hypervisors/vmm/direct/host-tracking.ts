/**
 * Checks whether this host can track which memory pages a QEMU writes. `dwcp doctor` and migrations
 * share this check, so they agree.
 */
import { release } from 'node:os';
import { probeWriteTracking } from '../../../native.ts';
import { DwcpError } from '../../../util/errors.ts';

/** The first release of Linux with PAGEMAP_SCAN and asynchronous write protection. */
const KERNEL_VERSION_MIN = { major: 6, minor: 7 };
const KERNEL_VERSION_MIN_TEXT = `${KERNEL_VERSION_MIN.major}.${KERNEL_VERSION_MIN.minor}`;

export interface WriteTrackingProbe {
  readonly kernelRelease: string;
  /** Throws the kernel's error when the tracking does not work. */
  tryWriteTracking(backend: 'outside'): void;
}

export interface WriteTrackingProblem {
  readonly reason: string;
  readonly fix: string;
}

let hasTrackingProbePassed = false;

/** The agent's own host. A probe forks the agent, so it is not repeated once it has passed. */
export const localWriteTrackingHost: WriteTrackingProbe = {
  kernelRelease: release(),
  tryWriteTracking(backend) {
    if (!hasTrackingProbePassed) probeWriteTracking(backend);
    hasTrackingProbePassed = true;
  },
};

/**
 * Tests write and hole-punch tracking on a small process. The kernel version is used only to
 * explain a failure, because kernels have backports.
 */
export function probeWriteTrackingProblem(host: WriteTrackingProbe): WriteTrackingProblem | null {
  try {
    host.tryWriteTracking('outside');
    return null;
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    const { kernelRelease } = host;
    if (isKernelTooOld(kernelRelease)) {
      const reason = `this host runs Linux ${kernelRelease}, and copying a VM's RAM straight from shared memory (the direct path) needs ${KERNEL_VERSION_MIN_TEXT} or newer (${error.message})`;
      return { reason, fix: writeTrackingHint(error, kernelRelease) };
    }
    const reason = `this host cannot track what QEMU writes: ${error.message}`;
    return {
      reason,
      fix: TRACKING_HINT_BY_ERRNO.get(error.errno) ?? writeTrackingHint(error, kernelRelease),
    };
  }
}

const REBUILD_HINT =
  'Build dwcp again: "npm run build" in a checkout, "npm rebuild dwcp" elsewhere.';
const TRACKING_HINT_BY_ERRNO: ReadonlyMap<string | null, string> = new Map([
  [
    'EPERM',
    'Run the agent as root or with CAP_SYS_PTRACE, and keep kernel.yama.ptrace_scope below 3. A container must allow ptrace and userfaultfd.',
  ],
  ['ENOENT', REBUILD_HINT],
]);

export function isKernelTooOld(
  kernelRelease: string,
  versionMin: { readonly major: number; readonly minor: number } = KERNEL_VERSION_MIN,
): boolean {
  const [major = 0, minor = 0] = kernelRelease.split('.').map((part) => Number.parseInt(part, 10));
  return major < versionMin.major || (major === versionMin.major && minor < versionMin.minor);
}

/**
 * Advises the operator how to fix `error`, which came from testing the kernel's dirty page
 * tracking.
 */
export function writeTrackingHint(error: unknown, kernelRelease: string): string {
  if (isKernelTooOld(kernelRelease)) return `Boot Linux ${KERNEL_VERSION_MIN_TEXT} or newer.`;
  const errno = error instanceof DwcpError ? error.errno : null;
  if (errno === 'EPERM' || errno === 'EACCES') return 'sysctl -w vm.unprivileged_userfaultfd=1';
  if (errno === 'ENOSYS' || errno === 'EINVAL') {
    return 'Boot a kernel with CONFIG_USERFAULTFD=y and CONFIG_PTE_MARKER_UFFD_WP=y.';
  }
  return `Report this message and the kernel's version (${kernelRelease}). Its dirty page tracking is not used.`;
}
