/**
 * A QEMU with hundreds of GiB may take minutes to start or to exit. Its host watches it, and reports
 * each advance. Whoever waits for that host restarts its timeout at every report.
 */

/** No start or exit is awaited for longer, whatever its progress. */
export const SLOW_PROCESS_WAIT_MS_MAX = 3_600_000;

/** A process that is still starting or exiting, and has made progress since its last report. */
export interface SlowProcessReport {
  readonly pid: number;
  /** Kills the process, so that its start fails. Absent if only libvirt may end it. */
  readonly abandon?: () => void;
}

/** Called every few seconds, and never for a process that is quick. */
export type OnProgress = (process: SlowProcessReport) => void;
