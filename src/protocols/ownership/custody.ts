/**
 * Decides what a host may do with a VM, given the VM's entry in the replicated log and the host's
 * local records. The log says who owns a VM, but not whether it has a live process. A missing local
 * record proves nothing, because the data directory may have been emptied or restored from a
 * backup.
 */
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { OwnershipCommand, VmOwnership } from '../../ports/ownership/types.ts';

/** A host's local record that it runs no process for a VM under this ownership epoch. */
export interface VmOffRecord {
  readonly epoch: number;
  /**
   * True if the VM ran under this epoch, or failed to start. False if no start has been attempted
   * yet.
   */
  readonly isEnded: boolean;
}

/**
 * Takes the place of the off record at the two stages of a start that can have none, so that the
 * next agent can tell an interrupted start from a lost data directory.
 */
export interface VmStartRecord {
  /**
   * `registering`: the log may give this host an epoch after `epoch`, which has no process yet.
   * `launching`: libvirt may start the domain under `epoch`, even if the agent dies.
   */
  readonly stage: 'registering' | 'launching';
  readonly epoch: number;
}

/**
 * How far the start under `entry` has come, or null if `record` does not tell. A run is reported only
 * after the record is replaced, so a record from before a reported run was restored from a backup.
 */
export function unfinishedStartStage(
  entry: VmOwnership,
  record: VmStartRecord | null,
  history: VmHistory | null,
): VmStartRecord['stage'] | null {
  if (record === null || history === null || entry.migration !== null) return null;
  const { stage, epoch } = record;
  const isCurrent =
    stage === 'registering'
      ? entry.by.type === 'registered' && entry.epoch > epoch && history.ranEpoch <= epoch
      : entry.epoch === epoch && history.ranEpoch < epoch;
  return isCurrent ? stage : null;
}

export type StartVerdict =
  | 'start'
  /**
   * The VM's entry in the replicated log belongs to an earlier process. Unregister it before
   * starting, so that each process gets its own ownership epoch.
   */
  | 'renew'
  | 'migrating'
  /**
   * Do not start: this host has no record that the VM is off, so a process of it may still be
   * running.
   */
  | 'mayRun';

/** Decides whether to start a VM that this host owns in the log but manages no process for. */
export function startVerdict(
  entry: VmOwnership,
  offRecord: VmOffRecord | null,
  history: VmHistory | null,
): StartVerdict {
  if (entry.migration !== null) return 'migrating';
  if (offRecord?.epoch !== entry.epoch) return 'mayRun';
  if (offRecord.isEnded) return 'renew';
  // The local record says that the VM was never started. If the replicated log says that it ran,
  // the record was restored from an older backup, and the VM may still be running.
  if (history?.ranEpoch === entry.epoch && entry.by.type !== 'migrated') return 'mayRun';
  return entry.by.type === 'migrated' ? 'renew' : 'start';
}

export interface ReleasedVmFacts {
  /** False only if the released process is known to have exited. */
  readonly mayRun: boolean;
  readonly isDefined: boolean;
  readonly isBeingAdopted: boolean;
}

export type ReleasedVmVerdict = 'keep' | 'free';

/**
 * Decides whether a released VM stays registered on its host. Any host could boot a defined VM whose
 * name is free. So only act on `free` if the facts come from a log that has just caught up.
 */
export function releasedVmVerdict(facts: ReleasedVmFacts): ReleasedVmVerdict {
  return facts.isBeingAdopted || (facts.mayRun && facts.isDefined) ? 'keep' : 'free';
}

export interface LocalVmProcess {
  readonly host: string;
  readonly epoch: number;
  /**
   * The VM's process was started before the cluster had a replicated log, and is not registered in
   * it yet.
   */
  readonly wasStartedBeforeLog: boolean;
}

export type LocalProcessVerdict =
  | 'keep'
  | 'register'
  /** Another host registered a different VM under the same name. Both keep running. */
  | 'namesake'
  | 'kill';

/**
 * Decides what to do with a VM process found on this host. `entry` must be the replicated log's
 * answer to a new query, because state replayed after a restart may be stale.
 *
 * `lastEpoch` is the VM's last ownership epoch or, if the log has no history of the VM, the highest
 * epoch of any stopped VM. If there is no entry and the process has a lower epoch, another host
 * took the VM over and stopped it, so the process is killed. Otherwise a VM without an entry is
 * registered again.
 */
export function localProcessVerdict(
  copy: LocalVmProcess,
  entry: VmOwnership | null,
  lastEpoch: number,
): LocalProcessVerdict {
  if (entry?.owner === copy.host) return 'keep';
  if (copy.wasStartedBeforeLog) return entry === null ? 'register' : 'namesake';
  return entry === null && lastEpoch <= copy.epoch ? 'register' : 'kill';
}

/**
 * Like {@link localProcessVerdict}, for a process whose epoch is another cluster's, and so says nothing here.
 * It is out of date only if this cluster has run the VM on another host.
 */
export function otherClusterProcessVerdict(
  host: string,
  entry: VmOwnership | null,
  history: VmHistory | null,
): LocalProcessVerdict {
  if (entry !== null) return entry.owner === host ? 'keep' : 'kill';
  return history !== null && history.ranEpoch > 0 && history.lastOwner !== host
    ? 'kill'
    : 'register';
}

/**
 * Changes nothing, because no VM has epoch 0, but its answer names the owner. Unlike a barrier, every
 * release applies it. A `register` would bring back a VM that was stopped on another host.
 */
export function ownerQuery(vm: string, host: string): OwnershipCommand {
  return { type: 'unregister', vm, host, epoch: 0 };
}
