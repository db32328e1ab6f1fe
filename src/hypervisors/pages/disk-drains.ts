/**
 * Decides when the rounds drain a VM's disks. A scan misses a direct read into a page that the
 * kernel pinned before it was write-protected, so such reads must end before the page is sent for
 * the last time. But QEMU stalls the guest's device accesses until its slowest request has ended.
 */
import type { PageOperations } from '../../ports/memory-process.ts';
import { type Completion, succeeded } from '../../util/errors.ts';

/** A guest notices a drain that takes longer. */
const QUICK_DRAIN_US_MAX = 20_000;
/** Pages that take no longer to send add little to the downtime if they are sent again. */
const QUICK_SEND_US_MAX = 10_000;

export interface GuestDisks {
  /** Whether a read that is in flight may write to the RAM unseen by a scan. */
  readonly mayUseDirectIo: () => boolean;
  /** Completes when the requests that were in flight at the call have ended. */
  readonly drain: (done: Completion<void>) => void;
}

export class DiskDrains {
  readonly #disks: GuestDisks | undefined;
  readonly #clock: Pick<PageOperations, 'nowUs'>;
  #areSlow = false;
  #settledAtUs = 0;
  #wasRoundQuick = false;

  /** Without `disks`, only the guest's CPUs write. */
  constructor(disks: GuestDisks | undefined, clock: Pick<PageOperations, 'nowUs'>) {
    this.#disks = disks;
    this.#clock = clock;
  }

  /** Whether the latest drain has stalled the guest, so that the next should cover all it can. */
  get areSlow(): boolean {
    return this.#areSlow;
  }

  /** Completes when the pages that were protected before the call may be read. */
  settle(done: Completion<void>): void {
    const startedUs = this.#clock.nowUs();
    const onSettled: Completion<void> = (outcome) => {
      this.#settledAtUs = this.#clock.nowUs();
      this.#areSlow = this.#settledAtUs - startedUs > QUICK_DRAIN_US_MAX;
      done(outcome);
    };
    if (this.#disks?.mayUseDirectIo()) this.#disks.drain(onSettled);
    else onSettled(succeeded(undefined));
  }

  /**
   * As `settle`, for a round after the first. Where sending its pages again costs less than a
   * drain, it completes with `unsettled`, and they must stay dirty.
   */
  settleIfWorthwhile(done: Completion<'settled' | 'unsettled'>): void {
    if (!this.#areSlow || !this.#wasRoundQuick)
      return this.settle((outcome) => done(outcome.ok ? succeeded('settled') : outcome));
    this.#settledAtUs = this.#clock.nowUs();
    done(succeeded('unsettled'));
  }

  noteRoundSent(): void {
    this.#wasRoundQuick = this.#clock.nowUs() - this.#settledAtUs <= QUICK_SEND_US_MAX;
  }
}
