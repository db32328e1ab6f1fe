/**
 * Freezes a VM's process with SIGSTOP and confirms that it is frozen, which requires seeing every
 * thread stopped. PIDs are reused, so a process is identified by PID and start time.
 */

import { readdirSync, readFileSync } from 'node:fs';
import type { OnProgress } from '../../ports/vmm/progress.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';
import { readTextOrEmpty } from './find.ts';
import { watchProgress } from './progress.ts';
import { type ProcessStat, parseStat, readStat } from './stat.ts';

export interface ProcessIdentity {
  readonly pid: number;
  /** Field 22 of `/proc/PID/stat`, in clock ticks since boot. */
  readonly startTicks: number;
}

const SIGSTOP_TIMEOUT_MS = 5_000;
/** Freeing a large VM's memory takes longer, but shows as processor time. */
const EXIT_STALL_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 1;
/** After its first second, a wait is not worth a thousand looks a second. */
const SLOW_POLL_TIMING = { afterMs: 1_000, intervalMs: 20 };
const THAW_RETRY_DELAY_MS = 10;
const CEPH_THREAD_NAME_PATTERN =
  /^(msgr-worker-\d+|ms_\w+|io_context_pool|(safe|ceph)_timer|(fn|tp|taskfin)[_-].+|flusher|log|service)$/;

/** By pid and start time: the thaws that wait until the kernel answers. */
const thawRetryTimers = new Map<string, NodeJS.Timeout>();

/** The start time of a process. Null if it is gone or a zombie. Throws as `identifyProcess` does. */
export function readStartTicks(pid: number): number | null {
  return identifyProcess(pid)?.startTicks ?? null;
}

/** Null only if the kernel says that the process is gone. Throws if it gives no answer. */
export function identifyProcess(pid: number): ProcessIdentity | null {
  const startTicks = queryStartTicks(pid);
  if (startTicks !== 'unknown') return startTicks === 'gone' ? null : { pid, startTicks };
  throw new DwcpError('ERR_DWCP_GUEST_FAILED', `cannot tell whether process ${pid} still runs`, {
    hint: `Check that the agent can read /proc/${pid}/stat and has descriptors left, then try again.`,
  });
}

/**
 * A process counts as alive until all its threads have ended, because threads that outlive the main
 * thread still run the VM and hold its memory and devices.
 */
function queryStartTicks(pid: number): number | 'gone' | 'unknown' {
  try {
    const stat = parseStat(readFileSync(`/proc/${pid}/stat`, 'utf8'));
    if (stat === null) return 'unknown';
    return hasEnded(stat) && !hasOtherThreads(pid) ? 'gone' : stat.startTicks;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    return code === 'ENOENT' || code === 'ESRCH' ? 'gone' : 'unknown';
  }
}

function hasEnded({ state }: ProcessStat): boolean {
  return state === 'Z' || state === 'X';
}

function hasOtherThreads(pid: number): boolean {
  return readdirSync(`/proc/${pid}/task`).some((task) => task !== String(pid));
}

/** False only if the kernel says so. An agent that has run out of descriptors cannot tell. */
export function isAlive({ pid, startTicks }: ProcessIdentity): boolean {
  const currentStartTicks = queryStartTicks(pid);
  return currentStartTicks === startTicks || currentStartTicks === 'unknown';
}

/**
 * True when the process lives and each of its threads is stopped (state `T`), or has ended. Ceph's
 * threads do not count: `dwcp-release` lets them run, and they cannot run the VM.
 */
export function allThreadsStopped(identity: ProcessIdentity): boolean {
  // The main thread of a VM that is not frozen settles the question, however many others it has.
  const mainThreadStat = readStat(`/proc/${identity.pid}/stat`);
  if (mainThreadStat !== null && mainThreadStat.state !== 'T' && !hasEnded(mainThreadStat))
    return false;
  const threads = threadsOf(identity);
  const isStoppedOrCephThread = ({ stat, isCeph }: Thread): boolean =>
    isCeph || (stat !== null && (stat.state === 'T' || hasEnded(stat)));
  return threads.length > 0 && threads.every(isStoppedOrCephThread);
}

/** The ids of the threads that Ceph's client libraries have started in a process. */
export function cephThreadIds(identity: ProcessIdentity): readonly string[] {
  return threadsOf(identity).flatMap(({ id, isCeph }) => (isCeph ? id : []));
}

interface Thread {
  readonly id: string;
  readonly stat: ProcessStat | null;
  readonly isCeph: boolean;
}

/** Empty if the process is gone. */
function threadsOf(identity: ProcessIdentity): readonly Thread[] {
  const mainThreadStat = readStat(`/proc/${identity.pid}/stat`);
  if (mainThreadStat === null || !isAlive(identity)) return [];
  try {
    return readdirSync(`/proc/${identity.pid}/task`).map((id) => {
      const stat = readStat(`/proc/${identity.pid}/task/${id}/stat`);
      // QEMU's unnamed threads inherit the name of the process, which its operator chooses.
      const isCeph =
        stat !== null &&
        stat.name !== mainThreadStat.name &&
        CEPH_THREAD_NAME_PATTERN.test(stat.name);
      return { id, stat, isCeph };
    });
  } catch {
    return [];
  }
}

/**
 * Sends SIGSTOP and completes when every thread is stopped. Refuses a traced process, because its
 * tracer could resume it.
 */
export function freeze(identity: ProcessIdentity, done: Completion<void>): void {
  cancelThawRetry(identity);
  const tracer = tracerPidOf(identity.pid);
  if (tracer !== null) {
    const what = `the VM's process ${identity.pid} cannot be frozen: process ${tracer} traces it`;
    const hint = 'End that debugger or strace, and try again.';
    setImmediate(() => done(failed(new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint }))));
    return;
  }
  signal(identity, 'SIGSTOP');
  pollUntil(
    { isSatisfied: () => allThreadsStopped(identity), canStillSucceed: () => isAlive(identity) },
    {
      timeoutMs: SIGSTOP_TIMEOUT_MS,
      timeoutMessage: `the VM cannot be paused: its process ${identity.pid} did not stop after SIGSTOP`,
    },
    done,
  );
}

/** Takes a thread's id too. */
export function tracerPidOf(pid: number): string | null {
  return /^TracerPid:\s+([1-9]\d*)$/m.exec(readTextOrEmpty(`/proc/${pid}/status`))?.[1] ?? null;
}

/**
 * SIGCONT. While `/proc` is unreadable the pid may be another frozen VM's, so the signal waits until
 * the kernel answers. A later `freeze` or `kill` cancels it.
 */
export function thaw(identity: ProcessIdentity): void {
  cancelThawRetry(identity);
  if (signal(identity, 'SIGCONT') !== 'unknown') return;
  thawRetryTimers.set(
    processKeyOf(identity),
    setTimeout(thaw, THAW_RETRY_DELAY_MS, identity).unref(),
  );
}

function cancelThawRetry(identity: ProcessIdentity): void {
  clearTimeout(thawRetryTimers.get(processKeyOf(identity)));
  thawRetryTimers.delete(processKeyOf(identity));
}

function processKeyOf({ pid, startTicks }: ProcessIdentity): string {
  return `${pid} ${startTicks}`;
}

/** SIGKILL; done when the process has exited, at once when it was gone already. */
export function kill(
  identity: ProcessIdentity,
  done: Completion<void>,
  onProgress?: OnProgress,
): void {
  cancelThawRetry(identity);
  signal(identity, 'SIGKILL');
  let isOverdue = false;
  const onOverdue = (): void => {
    isOverdue = true;
  };
  const limit = { stallMs: EXIT_STALL_TIMEOUT_MS, onOverdue };
  const endWatch = watchProgress({ pid: () => identity.pid, onProgress, limit });
  pollUntil(
    { isSatisfied: () => !isAlive(identity), canStillSucceed: () => !isOverdue },
    { timeoutMs: Infinity, timeoutMessage: `process ${identity.pid} did not exit after SIGKILL` },
    (outcome) => {
      endWatch();
      done(outcome);
    },
  );
}

function signal(identity: ProcessIdentity, name: NodeJS.Signals): 'sent' | 'refused' | 'unknown' {
  const currentStartTicks = queryStartTicks(identity.pid);
  if (currentStartTicks !== identity.startTicks)
    return currentStartTicks === 'unknown' ? currentStartTicks : 'refused';
  try {
    process.kill(identity.pid, name);
    return 'sent';
  } catch {
    return 'refused';
  }
}

/**
 * Polls for a condition that the kernel sends no notification for, such as a process having
 * stopped.
 */
export function pollUntil(
  {
    isSatisfied,
    canStillSucceed,
  }: { readonly isSatisfied: () => boolean; readonly canStillSucceed: () => boolean },
  { timeoutMs, timeoutMessage }: { readonly timeoutMs: number; readonly timeoutMessage: string },
  done: Completion<void>,
): void {
  const beganMs = performance.now();
  const poll = (): void => {
    if (isSatisfied()) return done(succeeded(undefined));
    const waitedMs = performance.now() - beganMs;
    if (!canStillSucceed() || waitedMs > timeoutMs) {
      return done(
        failed(
          new DwcpError('ERR_DWCP_GUEST_FAILED', timeoutMessage, {
            hint: 'Check the process with ps; it may be gone, or stuck in the kernel.',
          }),
        ),
      );
    }
    setTimeout(
      poll,
      waitedMs < SLOW_POLL_TIMING.afterMs ? POLL_INTERVAL_MS : SLOW_POLL_TIMING.intervalMs,
    );
  };
  setImmediate(poll);
}
