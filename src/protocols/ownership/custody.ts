/**
 * What a host may do with a VM, given the log's entry and what the host itself knows. The log says who owns a VM, not
 * whether a process of it lives. A missing record proves nothing: the data directory may have been emptied or restored.
 */
import type { VmOwnership } from './types.ts';

/** A host's knowledge that it runs no process of a VM under `epoch`. */
export interface OffNote {
  readonly epoch: number;
  /** The VM ran under this epoch, or failed to start. False: the epoch is still unused. */
  readonly isEnded: boolean;
}

export type StartVerdict =
  | 'start'
  /** The entry belongs to an earlier process. It is unregistered first, so that each process has an epoch of its own. */
  | 'renew'
  | 'migrating'
  /** A process that the host has no record of may still run. */
  | 'mayRun';

/** For a VM that the log gives to this host, and of which the host manages no process. */
export function startVerdict(entry: VmOwnership, note: OffNote | null): StartVerdict {
  if (entry.migration !== null) return 'migrating';
  if (note?.epoch !== entry.epoch) return 'mayRun';
  return note.isEnded || entry.by.type === 'migrated' ? 'renew' : 'start';
}

export interface LocalCopy {
  readonly host: string;
  readonly epoch: number;
  /** The process is older than the cluster's log, and has not been registered yet. */
  readonly isUnlogged: boolean;
}

export type CopyVerdict =
  | 'keep'
  | 'register'
  /** Another host registered a different VM under the same name. Both keep running. */
  | 'namesake'
  | 'kill';

/**
 * For a process that lives on this host. `entry` must be the log's answer to a proposal, because replayed state may be old.
 *
 * The log forgets a VM that stopped, but keeps `highestEpochGone`. A copy without an entry was claimed and stopped
 * elsewhere, which leaves that number above the copy's epoch. A log with a lower number never took the VM from this host.
 */
export function copyVerdict(
  copy: LocalCopy,
  entry: VmOwnership | null,
  highestEpochGone: number,
): CopyVerdict {
  if (entry?.owner === copy.host) return 'keep';
  if (copy.isUnlogged) return entry === null ? 'register' : 'namesake';
  return entry === null && highestEpochGone <= copy.epoch ? 'register' : 'kill';
}
