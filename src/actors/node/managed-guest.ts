/** What the node keeps about one of its VMs, and what it shows of that. */
import type { GuestStatus } from '../../api.ts';
import type { Guest, ProcessKind, WorkloadReport } from '../../ports/hypervisor.ts';
import type { DifferenceMark } from '../../protocols/migration/difference.ts';
import { migrationIdOfAttempt } from '../ids.ts';
import type { NodeView } from '../view/view.ts';

export interface ManagedGuest {
  readonly guest: Guest;
  /** The VM's ownership epoch according to the replicated log. It rises with each new owner. */
  epoch: number;
  /** The ownership epoch in the VM's record on disk, which may lag behind `epoch`. */
  recordedEpoch: number;
  /** False until the VM's first record is on disk. */
  isRecorded: boolean;
  /** The VM's current outgoing migration, or null. */
  migrationId: string | null;
  /** Shifts the VM's periodic checks against those of other VMs. */
  readonly pollStaggerUs: number;
  hasExited: boolean;
  /** Set while an operator has to decide about a difference that a migration found. */
  difference: DifferenceMark | null;
  /** An operator asked to stop the VM, so its exit is not reported as a fault. */
  isStopping?: true;
  /** The guest is shutting down with this host. If it migrated now, it would stay off. */
  isShuttingDownWithHost?: true;
  /** How this agent last tried to end the VM, in the words of the history. */
  endReason?: string;
  /**
   * True if the log confirmed this host as owner while the VM was migrating. The VM could not be
   * resumed then, so it may still have to be resumed if the migration fails.
   */
  needsResume: boolean;
  /** The log has confirmed this host as owner of a restored VM, which waits for a renewal. */
  awaitsLease?: boolean;
}

/**
 * How many VMs share a beat before the next one is used. Asking all at once would wake all their
 * QEMUs, which then keep the agent from the processor.
 */
const VMS_PER_POLL_TICK = 7;

/** The first beat that has room for another VM. Offsets beyond a check's period wrap around. */
export function firstFreePollOffsetUs(
  guests: Iterable<ManagedGuest>,
  tickIntervalUs: number,
): number {
  const counts = new Map<number, number>();
  for (const { pollStaggerUs } of guests)
    counts.set(pollStaggerUs, (counts.get(pollStaggerUs) ?? 0) + 1);
  let offsetUs = 0;
  while (counts.get(offsetUs) === VMS_PER_POLL_TICK) offsetUs += tickIntervalUs;
  return offsetUs;
}

export function statusOf(
  managed: ManagedGuest,
  state: GuestState,
  workload: WorkloadReport | null,
  view: NodeView,
): GuestStatus {
  const { guest, epoch } = managed;
  const { vmm, details } = guest;
  const { name, kind, pid } = guest.reference;
  const migrationId = managed.migrationId && migrationIdOfAttempt(managed.migrationId);
  const migration = migrationId === null ? null : view.migrations.get(migrationId);
  // A copy that a migration has frozen may never run again, whatever becomes of the lease.
  const isParked = guest.parking.hasPaused && migrationId === null;
  const runState = isParked ? 'paused' : state;
  return {
    name,
    ...(kind === 'libvirt' ? { kind: 'qemu', isDomain: true } : { kind: kind as ProcessKind }),
    pid,
    state: migration?.phase === 'outcomeUnknown' ? 'outcomeUnknown' : runState,
    memoryBytes: guest.declaredBytes ?? guest.description.memoryBytes,
    pageBytes: details ? details.hostPageBytes : guest.description.pageBytes,
    memory: vmm ? (vmm.memory?.dataPath ?? null) : 'direct',
    memoryReason: vmm?.memory?.reason ?? null,
    consoles: [...(vmm?.consoles ?? [])],
    migrationId,
    epoch,
    workload: workload ?? view.guests.get(name)?.workload ?? null,
  };
}

/**
 * Whether the shown status still holds, if nothing has happened to the VM itself. Once a migration
 * has paused the VM, its status also changes with the migration's phase.
 */
export function isStatusCurrent(managed: ManagedGuest, view: NodeView): boolean {
  const guestView = view.guests.get(managed.guest.reference.name);
  const migrationId = managed.migrationId && migrationIdOfAttempt(managed.migrationId);
  if (guestView?.migrationId !== migrationId || guestView.epoch !== managed.epoch) return false;
  if (migrationId === null) return true;
  return guestView.state === 'running' && view.migrations.get(migrationId)?.phase === 'precopy';
}

export type GuestState = 'running' | 'paused' | 'fenced';
