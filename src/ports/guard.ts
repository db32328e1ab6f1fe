/**
 * The guard: a process beside the agent that enforces this host's lease, even if the agent hangs.
 * It kills each VM that is not parked by its deadline. A watchdog resets the host unless those VMs
 * have exited, and their cached writes have reached the storage, within `graceMs`.
 */

import type { Completion } from '../util/errors.ts';
import type { GuestReference } from './hypervisor/guest.ts';

export const DEFAULT_GUARD_SOCKET = '/run/dwcp-guard/socket';

export const VMS_WITHOUT_AGENT_HINT =
  'Its VMs keep running, but protected ones are paused and may fail over if it could not end its lease.';

export interface Guard {
  /** The clock of the deadlines. It is the same for every agent of one boot, and counts a suspend. */
  nowUs(): number;
  /** What an earlier agent has left with the guard. Empty if this host has no guard. */
  list(done: Completion<readonly GuardedVm[]>): void;
  /**
   * Replaces the guard's list, and succeeds once the watchdog backs it. Calls take effect in order,
   * and one that fails may have taken effect. No call saves a VM whose deadline has passed unparked.
   * An empty list arms nothing, and is answered with the watchdog that a VM would probably get.
   */
  watch(vms: readonly GuardedVm[], done: Completion<Watchdog>): void;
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
  /** `software` covers neither a hung kernel nor a paused host. A `stand-in` resets nothing, and is for tests. */
  readonly kind: (typeof WATCHDOG_KINDS)[number];
  /** This long after its deadline, a VM that was not parked can write nothing more. */
  readonly graceMs: number;
}
