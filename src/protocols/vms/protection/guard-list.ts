/** Keeps the guard's list of VMs up to date, with one call at a time. */

import type { WatchAnswer, Watchdog } from '../../../ports/guard.ts';
import type { Outcome } from '../../../util/errors.ts';
import type { LeasedVm } from './leased-vm.ts';

const RETRY_US = 1_000_000;

export class GuardList {
  #isChanged = false;
  /** When to repeat a call that has failed, or that found a VM still ending. */
  #retryAtUs: number | null = null;
  /** The VMs of the call that is under way. */
  #sentVms: readonly LeasedVm[] | null = null;
  #watchdog: Watchdog | null = null;

  /** No call is due, not even a repeated one. */
  get isIdle(): boolean {
    return !this.#isChanged && this.#retryAtUs === null;
  }

  /** The call with the current list has ended, perhaps with a failure. */
  get isAnswered(): boolean {
    return !this.#isChanged && this.#sentVms === null;
  }

  /** Null unless the guard has confirmed the current list. */
  get watchdog(): Watchdog | null {
    return this.isAnswered ? this.#watchdog : null;
  }

  onChanged(): void {
    this.#isChanged = true;
  }

  /** Has the list sent again, but no sooner than a failed call would be. */
  refresh(): void {
    this.#isChanged ||= this.#retryAtUs === null;
  }

  /** Whether to call the guard with `vms` now. If so, `onAnswer` must follow. */
  beginCallIfDue(vms: readonly LeasedVm[], nowUs: number): boolean {
    const isDue = this.#isChanged || nowUs >= (this.#retryAtUs ?? Infinity);
    if (!isDue || this.#sentVms !== null) return false;
    this.#isChanged = false;
    this.#retryAtUs = null;
    this.#sentVms = vms;
    return true;
  }

  /** Returns the call's VMs if the guard now has the current list, and otherwise none. */
  onAnswer(
    outcome: Outcome<WatchAnswer>,
    nowUs: number,
    hasEverRenewed: boolean,
  ): readonly LeasedVm[] {
    const vms = this.#sentVms ?? [];
    this.#sentVms = null;
    this.#watchdog = outcome.ok ? outcome.value : null;
    if (!outcome.ok) {
      // A guard that was never reached needs no empty list.
      if (vms.length > 0 || hasEverRenewed) this.#retryAtUs = nowUs + RETRY_US;
      return [];
    }
    for (const vm of vms) vm.isGuarded = true;
    if (this.#isChanged) return [];
    for (const vm of vms)
      vm.mayHavePendingWrites = outcome.value.endingVms.some((each) => vm.isProcess(each));
    if (vms.some((vm) => vm.mayHavePendingWrites)) this.#retryAtUs = nowUs + RETRY_US;
    return vms;
  }
}
