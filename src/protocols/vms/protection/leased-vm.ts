/** One process under this host's lease: how long it may run, and whether it is parked. */

import { type GuardedVm, NO_DEADLINE_US } from '../../../ports/guard.ts';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';

/**
 * - `new`: no renewal has listed it, so nobody counts on its deadline.
 * - `parking`: also after a park that failed. The guard then freezes it at the deadline.
 * - `resuming`: it may run again as soon as the guard knows that.
 * - `leaving`: the lease no longer covers it, and it is forgotten as soon as the guard knows that.
 */
type Phase = 'new' | 'running' | 'parking' | 'parked' | 'resuming' | 'leaving';

const TRANSITIONS: Transitions<Phase> = {
  new: ['running', 'leaving'],
  running: ['parking', 'parked', 'resuming', 'leaving'],
  parking: ['parked', 'resuming', 'leaving'],
  parked: ['resuming', 'leaving'],
  resuming: ['running', 'parking', 'leaving'],
  leaving: [],
};

/** The end of a lease is left for parking, which has to flush the host's page cache. */
const PARKING_FRACTION = 1 / 3;

export class LeasedVm {
  readonly reference: GuestReference;
  readonly phases: PhaseMachine<Phase> = new PhaseMachine<Phase>('a leased VM', TRANSITIONS, 'new');
  /** Null for a process that an earlier agent left with the guard, until the log is current. */
  epoch: number | null;
  /** The number of the park that is under way, or null. */
  parkAttempt: number | null = null;
  hasFailedToPark = false;
  /** The guard has acknowledged the process. */
  isGuarded = false;
  /** The guard may hold back its writes, or has yet to flush the last ones of its dead process. */
  mayHavePendingWrites = false;
  #wasHeldWhenLeaving = false;
  #deadlineUs = 0;
  #parkAtUs = 0;

  constructor(reference: GuestReference, epoch: number | null) {
    this.reference = reference;
    this.epoch = epoch;
  }

  get name(): string {
    return this.reference.name;
  }

  get deadlineUs(): number {
    return this.#deadlineUs;
  }

  get guardEntry(): GuardedVm {
    return {
      reference: this.reference,
      deadlineUs: this.phases.is('leaving') ? NO_DEADLINE_US : this.#deadlineUs,
      isParked: this.phases.is('parked'),
    };
  }

  /** The node keeps it from running. */
  get isHeld(): boolean {
    if (this.phases.is('leaving')) return this.#wasHeldWhenLeaving;
    return !this.phases.is('new', 'running');
  }

  leave(): void {
    this.#wasHeldWhenLeaving = this.isHeld;
    this.phases.enter('leaving');
  }

  isProcess({ pid, startTicks }: GuestReference): boolean {
    return pid === this.reference.pid && startTicks === this.reference.startTicks;
  }

  /** Never shortens the deadline, because the guard may know only the longer one. */
  extend(fromUs: number, leaseUs: number): void {
    this.#deadlineUs = Math.max(this.#deadlineUs, fromUs + leaseUs);
    this.#parkAtUs = Math.max(this.#parkAtUs, fromUs + leaseUs * (1 - PARKING_FRACTION));
  }

  /** Whether the guard freezes it by now, or has done so. */
  isDueAt(nowUs: number): boolean {
    return !this.phases.is('new', 'parked', 'leaving') && nowUs >= this.#deadlineUs;
  }

  mayRunAt(nowUs: number): boolean {
    return nowUs < this.#parkAtUs;
  }
}
