/**
 * Before Linux 6.11, KVM may update a vCPU's steal time in guest RAM while QEMU saves that vCPU,
 * which is after the last scan. Verification would take that for damage. KVM skips the update if
 * the page is write-protected, so on such a kernel the last scan protects pages like any other.
 */
import type { DirtyTracker } from '../../../ports/memory.ts';
import { isKernelTooOld } from './host-tracking.ts';

const FIXED_KERNEL_VERSION = { major: 6, minor: 11 };

export function withoutLateStealTime(tracker: DirtyTracker, kernelRelease: string): DirtyTracker {
  if (!isKernelTooOld(kernelRelease, FIXED_KERNEL_VERSION)) return tracker;
  return { ...tracker, scan: (into, _vm, done) => tracker.scan(into, 'running', done) };
}
