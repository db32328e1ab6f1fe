/** Finds the pauses of this host's VMs for the history: when each began, why, and when it ended. */

import type { EventNote } from '../../ports/events.ts';
import type { VmFault } from '../../ports/vm-problems.ts';
import type { Moment } from './moment.ts';

/** A VM that its lease does not let run. */
export interface OverdueVm {
  /** How long ago the guard's deadline passed; negative before it. */
  readonly pastDeadlineMs: number;
  readonly isParked: boolean;
}

export interface WatchedVm {
  readonly name: string;
  /** 0 if the VM has not answered this agent yet. */
  readonly epoch: number;
  /** `unknown` also during a migration, whose own pause is its downtime. */
  readonly state: 'running' | 'paused' | 'unknown';
  readonly fault: VmFault | null;
  /** Null while the lease lets the VM run. */
  readonly overdue: OverdueVm | null;
}

/** Shorter pauses without a known cause, as for a snapshot, would crowd the history. */
const UNEXPLAINED_PAUSE_MIN_US = 5_000_000;
/** A new agent takes its VMs for running until they and the guard have answered. */
const START_UP_US = 5_000_000;

const LEASE_REASON = 'its host could not renew its lease';
const REASON_BY_FAULT: Readonly<Record<VmFault, string>> = {
  ioError: 'its storage was full or had an I/O error',
  panicked: 'its guest had panicked',
  watchdog: "its guest's watchdog had expired",
  internalError: 'QEMU had an internal error',
};

interface OpenPause {
  readonly note: EventNote;
  resumedAtMs: number | null;
}

export class PauseWatch {
  readonly #startedUs: number;
  readonly #pauseByVm = new Map<string, OpenPause>();
  #pausedSinceByVm = new Map<string, Moment>();

  /** `inherited` are the pauses that an earlier agent left open. */
  constructor(inherited: readonly EventNote[], nowUs: number) {
    this.#startedUs = nowUs;
    for (const note of inherited) this.#pauseByVm.set(note.vm ?? '', { note, resumedAtMs: null });
  }

  get openPauses(): readonly EventNote[] {
    return [...this.#pauseByVm.values()].map(({ note }) => note);
  }

  step(vms: readonly WatchedVm[], now: Moment): readonly EventNote[] {
    const names = new Set(vms.map(({ name }) => name));
    // The event of its stop, kill or migration ends the pause of a VM that is gone.
    for (const name of this.#pauseByVm.keys())
      if (!names.has(name) && this.#hasStartedUp(now)) this.#pauseByVm.delete(name);
    this.#pausedSinceByVm = new Map(
      vms
        .filter(({ state }) => state === 'paused')
        .map(({ name }) => [name, this.#pausedSinceByVm.get(name) ?? now]),
    );
    return vms.flatMap((vm) => {
      const pause = this.#pauseByVm.get(vm.name);
      return pause ? this.#endIfResumed(vm, pause, now) : this.#beginIfPaused(vm, now);
    });
  }

  #beginIfPaused(vm: WatchedVm, now: Moment): readonly EventNote[] {
    const cause = this.#causeOfPause(vm, now);
    if (cause === null) return [];
    const note = { kind: 'pause', vm: vm.name, epoch: vm.epoch, ...cause } as const;
    this.#pauseByVm.set(vm.name, { note, resumedAtMs: null });
    return [note];
  }

  #causeOfPause({ name, fault, overdue }: WatchedVm, now: Moment): EventNote | null {
    const pausedSince = this.#pausedSinceByVm.get(name);
    const atMs = pausedSince?.atMs ?? now.atMs;
    if (fault !== null) return { atMs, reason: REASON_BY_FAULT[fault] };
    // An agent that has stalled learns only now what the guard did at the deadline.
    if (overdue !== null && overdue.pastDeadlineMs >= 0) {
      const detail = overdue.isParked ? null : 'the guard froze it';
      return { atMs: now.atMs - overdue.pastDeadlineMs, reason: LEASE_REASON, detail };
    }
    if (overdue !== null && (overdue.isParked || pausedSince))
      return { atMs, reason: LEASE_REASON };
    const hasLasted = pausedSince && now.nowUs - pausedSince.nowUs >= UNEXPLAINED_PAUSE_MIN_US;
    return hasLasted ? { atMs } : null;
  }

  #endIfResumed(vm: WatchedVm, pause: OpenPause, now: Moment): readonly EventNote[] {
    const isRunning = vm.state === 'running' && vm.fault === null && vm.overdue === null;
    pause.resumedAtMs = isRunning ? (pause.resumedAtMs ?? now.atMs) : null;
    const { epoch = 0, atMs: beganAtMs = 0 } = pause.note;
    if (pause.resumedAtMs === null || !this.#hasStartedUp(now)) return [];
    this.#pauseByVm.delete(vm.name);
    // In another epoch the VM has been started again.
    if (epoch !== 0 && epoch !== vm.epoch) return [];
    return [{ kind: 'resume', vm: vm.name, epoch: vm.epoch, atMs: pause.resumedAtMs, beganAtMs }];
  }

  #hasStartedUp({ nowUs }: Moment): boolean {
    return nowUs - this.#startedUs >= START_UP_US;
  }
}
