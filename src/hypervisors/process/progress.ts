/** Tells a process that is slow from one that hangs, by its processor time and its memory. */
import { type OnProgress, SLOW_PROCESS_WAIT_MS_MAX } from '../../ports/vmm/progress.ts';
import { readStat } from './stat.ts';

interface ResourceUsage {
  readonly cpuTicks: number;
  readonly residentPages: number;
}

export type OverdueReason = 'stalled' | 'tooLong';

export interface ProgressWatchOptions {
  /** Null while the process does not exist. */
  readonly pid: () => number | null;
  readonly onProgress?: OnProgress | undefined;
  /** The watch ends with a call of `onOverdue` after `stallMs` without progress, or at the upper bound. */
  readonly limit?: { readonly stallMs: number; readonly onOverdue: (why: OverdueReason) => void };
}

const USAGE_POLL_INTERVAL_MS = 5_000;
/** 0.2 s and 1 MiB. A process that only wakes for its timers stays below both. */
const PROGRESS_THRESHOLD: ResourceUsage = { cpuTicks: 20, residentPages: 256 };
const NO_USAGE: ResourceUsage = { cpuTicks: 0, residentPages: 0 };

/**
 * Returns the function that ends the watch. It counts looks instead of reading the clock, so that
 * a stall of this agent is not held against the process.
 */
export function watchProgress(
  watch: ProgressWatchOptions,
  usageOf: typeof readResourceUsage = readResourceUsage,
): () => void {
  const { onProgress, limit } = watch;
  let usageAtLastProgress = usageOf(watch.pid()) ?? NO_USAGE;
  let [totalMs, idleMs] = [0, 0];
  const timer = setInterval(() => {
    totalMs += USAGE_POLL_INTERVAL_MS;
    idleMs += USAGE_POLL_INTERVAL_MS;
    const pid = watch.pid();
    const usage = usageOf(pid);
    if (pid !== null && usage !== null && hasProgressed(usageAtLastProgress, usage)) {
      [usageAtLastProgress, idleMs] = [usage, 0];
      onProgress?.({ pid });
    }
    const isStalled = limit !== undefined && idleMs >= limit.stallMs;
    if (!isStalled && totalMs < SLOW_PROCESS_WAIT_MS_MAX) return;
    clearInterval(timer);
    limit?.onOverdue(isStalled ? 'stalled' : 'tooLong');
  }, USAGE_POLL_INTERVAL_MS);
  return () => clearInterval(timer);
}

/** Memory grows during a start, and shrinks during an exit. */
function hasProgressed(before: ResourceUsage, now: ResourceUsage): boolean {
  return (
    Math.abs(now.cpuTicks - before.cpuTicks) >= PROGRESS_THRESHOLD.cpuTicks ||
    Math.abs(now.residentPages - before.residentPages) >= PROGRESS_THRESHOLD.residentPages
  );
}

function readResourceUsage(pid: number | null): ResourceUsage | null {
  return pid === null ? null : readStat(`/proc/${pid}/stat`);
}
