/**
 * The guard: a process beside the agent that enforces this host's lease, even if the agent hangs.
 *
 * At its deadline, the guard freezes a VM that is not parked, with its swtpm. That is independent
 * of the SIGSTOP and SIGCONT that the agent sends, and outlives the guard. A frozen QEMU answers
 * nothing. Where the guard cannot freeze a VM, it kills it.
 *
 * Within `graceMs` of the deadline one of these is true, or a watchdog resets the host:
 *
 * - The VM's writes are flushed. If it still holds locks, it is killed at a second deadline, three
 *   quarters of `graceMs` after the first, so that another host can open its disks.
 * - Its writes are held back, because the guard has blocked this host's traffic to that storage.
 *   Such a VM is not killed, but it may be dead already. The block ends once every VM that it
 *   covers has been renewed. If one of them is lost, the host resets, unless killing that VM
 *   discards its writes.
 * - It was killed, and its writes have ended.
 */

import type { Completion } from '../util/errors.ts';
import type { GuestReference } from './hypervisor/guest.ts';

export const DEFAULT_GUARD_SOCKET = '/run/dwcp-guard/socket';

/**
 * The deadline of a VM that the lease no longer covers. It thaws the VM, so that the next list can
 * drop it without killing it. If the VM is covered again first, an earlier deadline replaces it.
 */
export const NO_DEADLINE_US: number = Number.MAX_SAFE_INTEGER;

export const VMS_WITHOUT_AGENT_HINT =
  'Its VMs keep running, but protected ones are paused and may fail over if it could not end its lease.';

export interface Guard {
  /** The clock of the deadlines. It is the same for every agent of one boot, and counts a suspend. */
  nowUs(): number;
  /** What an earlier agent has left with the guard. Empty if this host has no guard. */
  list(done: Completion<readonly GuardedVm[]>): void;
  /**
   * Replaces the guard's list, and succeeds once the watchdog backs it. Calls take effect in order,
   * and one that fails may have taken effect. An empty list arms nothing, and is answered with the
   * watchdog that a VM would probably get. For a frozen VM:
   *
   * - A deadline that is later than before, and in the future, thaws it. So only a committed renewal
   *   may give one. A VM that merely leaves the lease is listed once more with such a deadline.
   * - A list without it means that it was lost. It is killed, and its held writes never land.
   * - `isParked` counts once its writes are flushed.
   *
   * The same deadline lets the held writes of a dead VM through, and the guard then flushes them.
   * A guard of 0.4.0 kills at the deadline, and no call saves such a VM.
   */
  watch(vms: readonly GuardedVm[], done: Completion<WatchAnswer>): void;
}

export interface WatchAnswer extends Watchdog {
  /** The VMs that were dead or killed after a deadline, and whose last writes may still land. */
  readonly endingVms: readonly GuestReference[];
}

export interface GuardedVm {
  /** The VM's process. It may have exited, and then only its cached writes matter. */
  readonly reference: GuestReference;
  readonly deadlineUs: number;
  /** The VM is paused and frozen, and has flushed and released its storage. It is killed if it thaws. */
  readonly isParked: boolean;
}

export const WATCHDOG_KINDS = ['hardware', 'software', 'stand-in'] as const;

export interface Watchdog {
  /**
   * `software` is softdog alone, or any watchdog of a host that is itself a VM. It covers no paused
   * host, and is not sure to cover a hung kernel. A `stand-in` resets nothing, and is for tests.
   */
  readonly kind: (typeof WATCHDOG_KINDS)[number];
  /** This long after its deadline, a VM that was not parked can write nothing more. */
  readonly graceMs: number;
}
