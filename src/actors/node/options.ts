/** The dependencies of the node's actor, and the reporting of faults. */

import type { EventNote } from '../../ports/events.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { Guest } from '../../ports/hypervisor.ts';
import type { MigrateOptions } from '../../ports/migration.ts';
import type { Random } from '../../ports/random.ts';
import type { Storage } from '../../ports/storage.ts';
import type { Completion, DwcpError } from '../../util/errors.ts';
import type { Steps } from '../../util/steps.ts';
import type { MigrationHostSettings } from '../migration/parameters.ts';
import type { NodeView } from '../view/view.ts';
import type { VmEndReports } from './custody/end-reports.ts';
import type { VmOffRecords } from './custody/off-records.ts';
import type { RecoveredNodeState } from './recovery.ts';
import type { Hypervisors } from './search.ts';

export interface NodeActorOptions extends MigrationHostSettings {
  readonly id: string;
  readonly hypervisors: Hypervisors;
  readonly storage: Storage;
  readonly random: Random;
  /** The time of day, in milliseconds since 1970. */
  readonly wallMs: () => number;
  readonly ownership: Ownership;
  /** For the commands that unregister a VM. They wait until it has left this host's guard. */
  readonly unregisterGate: Pick<Ownership, 'propose'>;
  readonly recovery: RecoveredNodeState;
  /** Whether the VMs of `recovery` got their epochs in another cluster than this one. */
  readonly hasChangedCluster?: () => boolean;
  readonly offRecords: VmOffRecords;
  /** According to this host's copy of the log. */
  readonly isDefined: (vm: string) => boolean;
  /** Whether this host's lease has run out for the VM, so that the guard may have killed it. */
  readonly isLeaseOverdue: (vm: string) => boolean;
  /** Tells the cluster's history. */
  readonly reportEvent: (note: EventNote) => void;
  readonly isBeingAdopted: (vm: string) => boolean;
  /** Fails if the VM's placement rules forbid the migration. It may complete at once. */
  readonly checkRules: (vm: string, options: MigrateOptions, done: Completion<void>) => void;
  /** Absent if this host cannot migrate stopped VMs. */
  readonly stoppedVms?: StoppedVmAccess | undefined;
  readonly endReports?: VmEndReports | null;
  /** The default limit of a link, in bytes per second. */
  readonly maxBandwidth?: number;
  /** The CPU limit for sending; unlimited if absent. */
  readonly cpuBudget?: CpuBudget;
  /**
   * Requests a link to `peer`, and returns true while it is being opened. Large clusters open links
   * on demand.
   */
  readonly requestLinkIfDown?: (peer: string) => boolean;
  readonly view: NodeView;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

export interface StoppedVmAccess {
  /** Fails unless the VM is stopped, and could migrate from this host. It changes nothing. */
  inspect(vm: string): Steps<Guest>;
  /** As `inspect`, and has the node manage the guest. From then on no host can start the VM. */
  register(vm: string): Steps<Guest>;
  /** Call it when any VM has migrated away, so that it can return while stopped. */
  noteDeparture(vm: string): void;
  /** Waits a few seconds at most until the VM can start again. */
  awaitUnregistered(vm: string, done: Completion<void>): void;
}

/** Logs and emits an error that has no caller to return it to. */
export function reportFault(options: NodeActorOptions, error: DwcpError): void {
  options.log({ code: error.code, hint: error.hint }, error.message);
  options.view.events$.next({ type: 'fault', error });
}

/** The CPU limit of this process, and the CPU time that it has used so far. */
export interface CpuBudget {
  readonly maxCpuPercent: number;
  readonly cpuUsedUs: () => number;
}
