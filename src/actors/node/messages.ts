/**
 * The messages that the node's actor receives from peer links, the public API, VMs and migration
 * sessions.
 */

import type {
  ClaimReceipt,
  ClaimTerms,
  DifferenceDecision,
  LinkMode,
  MigrateOptions,
  MigrationReceipt,
} from '../../api.ts';
import type {
  Guest,
  GuestReference,
  ParkedSaveOptions,
  VmRun,
  WorkloadReport,
} from '../../ports/hypervisor.ts';
import type { MoveCheck } from '../../ports/migration.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import type { VmFault } from '../../ports/vm-problems.ts';
import type { MigrationWarnings } from '../../ports/warnings.ts';
import type { DestinationResult } from '../../protocols/migration/destination.ts';
import type { DifferenceMark } from '../../protocols/migration/difference.ts';
import type {
  ArrivalRecord,
  FreezeRecord,
  GuestRecord,
  MigrationParameters,
} from '../../protocols/migration/types.ts';
import type { ClaimInput } from '../../protocols/vms/claim.ts';
import type { Settlement } from '../../protocols/vms/stopped/settlement.ts';
import type { Completion, DwcpError, Outcome } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';
import type { LinkReport } from '../link/reports.ts';
import type { ReceivedGuest } from '../migration/destination-options.ts';
import type { DescriptionForMigration, OptionsWithDefaults } from '../migration/parameters.ts';
import type { SourceSessionResult } from '../migration/source-options.ts';
import type { RunReportMessage } from './custody/run-reports.ts';
import type { GuestState, ManagedGuest } from './managed-guest.ts';

export interface MigrateCommand {
  readonly type: 'migrate';
  readonly guestName: string;
  readonly migrationId: string;
  readonly transferId: number;
  readonly options: OptionsWithDefaults;
  /**
   * If true, the migration is queued while either host is at its migration limit. Otherwise it
   * fails with `ERR_DWCP_LIMIT`.
   */
  readonly mayWait?: boolean;
  /** Also migrates a VM that is stopped when this is requested. */
  readonly mayBeStopped?: boolean;
  readonly done: Completion<MigrationReceipt>;
}

/** The current description of a VM whose migration is about to begin. */
export interface GuestDescribed {
  readonly type: 'described';
  readonly migrationId: string;
  readonly described: Outcome<DescriptionForMigration>;
}

/**
 * An operator's requests to the node's actor. If its mailbox is full, the request fails with
 * `ERR_DWCP_CLOSED`.
 */
export type NodeCommand =
  | MigrateCommand
  /** Starts managing a VM. The log must already name this host as its owner in `epoch`. */
  | {
      readonly type: 'adopt';
      readonly guest: Guest;
      readonly epoch: number;
      readonly done: Completion<string>;
    }
  | {
      readonly type: 'stopGuest';
      readonly guestName: string;
      readonly force: boolean;
      /** The host's shutdown asks, not an operator, so the VM is still meant to run. */
      readonly isHostShutdown?: boolean;
      readonly done: Completion<void>;
    }
  /** See `GuestParking`. A migration of the VM is cancelled. */
  | {
      readonly type: 'park' | 'unpark';
      readonly guestName: string;
      readonly done: Completion<void>;
    }
  /** Lets a paused guest shut down with its host. Send it right after catching up with the log. */
  /** Send it only right after the log has caught up. */
  | {
      readonly type: 'resumeGuest';
      readonly guestName: string;
      readonly isHostShutdown?: true;
      readonly done: Completion<void>;
    }
  /** Saves a VM's memory for its host's shutdown, which ends its process. */
  | {
      readonly type: 'saveGuest';
      readonly guestName: string;
      /** Null if the cluster's data format could never prove a parked VM's memory current. */
      readonly ifParked: (Omit<ParkedSaveOptions, 'run'> & Pick<VmRun, 'cluster'>) | null;
      readonly done: Completion<void>;
    }
  | { readonly type: 'release'; readonly guestName: string; readonly done: Completion<void> }
  | {
      readonly type: 'cancel';
      readonly migrationId: string;
      readonly done: Completion<void>;
      readonly reason?: DwcpError;
    }
  | { readonly type: 'cutover'; readonly migrationId: string; readonly done: Completion<void> }
  /** Discards the held copies of a dead host's VMs, so that those VMs can fail over. */
  | { readonly type: 'dropCopies'; readonly from: string; readonly done: Completion<void> }
  | {
      readonly type: 'claim';
      readonly guestName: string;
      readonly operator: string;
      readonly parameters?: ClaimTerms;
      readonly done: Completion<ClaimReceipt>;
    }
  | {
      readonly type: 'setLinkMode';
      readonly peer: string;
      readonly policy: LinkMode | 'auto';
      readonly done: Completion<void>;
    }
  | { readonly type: 'setMaxBandwidth'; readonly peer: string; readonly bytesPerSec: number }
  | {
      readonly type: 'setMigrationBandwidth';
      readonly migrationId: string;
      readonly bytesPerSec: number;
      readonly done: Completion<void>;
    };

/** The results of reading and storing the link modes that operators set. */
export type LinkModeMessage =
  | { readonly type: 'modesRead'; readonly outcome: Outcome<readonly StoredRecord[]> }
  | {
      readonly type: 'modeStored';
      readonly peer: string;
      readonly policy: LinkMode | 'auto';
      readonly outcome: Outcome<void>;
      readonly done: Completion<void>;
    };

export interface DifferenceFound {
  readonly type: 'differenceFound';
  readonly guestName: string;
  readonly mark: DifferenceMark;
  readonly done: Completion<void> | undefined;
}

/** The result of writing the on-disk record of a VM that this node is starting to manage. */
export interface GuestRecorded {
  readonly type: 'guestRecorded';
  readonly guest: Guest;
  readonly outcome: Outcome<void>;
  readonly done: Completion<string>;
}

/** The result of releasing or killing a guest. */
export interface GuestReleased {
  readonly type: 'released' | 'killed';
  readonly guest: Guest;
  readonly outcome: Outcome<void>;
  readonly done: Completion<void>;
}

/** The result of removing the record of a VM that has exited or was released. */
export interface RecordRemoved {
  readonly type: 'recordRemoved';
  readonly name: string;
  readonly epoch: number;
  readonly outcome: Outcome<void>;
  /** Set if an operator's command waits for the removal. */
  readonly command: { readonly type: GuestReleased['type']; readonly done: () => void } | undefined;
}

/**
 * A command to stop or release a VM that may now proceed. It was waiting until the VM's current
 * disk files were recorded in the replicated log, or until that timed out.
 */
export interface UnblockedStopOrRelease {
  readonly type: 'reported';
  readonly command: Extract<NodeCommand, { readonly type: 'stopGuest' | 'release' }>;
  /** Until when a stop waits for the VM's held migration to end. */
  readonly untilUs?: number;
}

export interface FaultChecked {
  readonly type: 'faultChecked';
  readonly guest: Guest;
  readonly outcome: Outcome<VmFault | null>;
}

export type GuestMessage =
  | FaultChecked
  | RunReportMessage
  | ReleasedVmMessage
  | GuestRecorded
  | GuestReleased
  | RecordRemoved
  | { readonly type: 'removeRecordAgain'; readonly name: string; readonly epoch: number }
  | { readonly type: 'guestExited'; readonly guest: Guest }
  | { readonly type: 'headStartOver'; readonly name: string }
  | DifferenceFound
  /** Whether a guest runs, asked after the log confirmed this host as its owner. */
  | { readonly type: 'confirmedState'; readonly guest: Guest; readonly isRunning: boolean }
  | {
      readonly type: 'observed';
      readonly guest: Guest;
      readonly workload: WorkloadReport | null;
      readonly state: GuestState;
    }
  | { readonly type: 'poll' };

/**
 * This host applied a log entry about a VM. The entry may be outdated, so the node confirms it with
 * the log before acting.
 */
export interface OwnershipChanged {
  readonly type: 'ownershipChanged';
  readonly vm: string;
  readonly now: VmOwnership | null;
}

export interface RetriedCommandAnswer {
  readonly type: 'retriedCommandAnswered';
  readonly key: string;
  readonly outcome: Outcome<OwnershipAnswer>;
}

/**
 * The replicated log's answer to the question of which host owns a VM that has a process on this
 * host.
 */
export interface OwnershipConfirmation {
  readonly type: 'confirmed';
  readonly guest: Guest;
  /** True if this answers a `register` command, and false if it answers an ownership query. */
  readonly isRegistration: boolean;
  readonly outcome: Outcome<OwnershipAnswer>;
}

export type ClaimCommand = Extract<NodeCommand, { readonly type: 'claim' }>;

/** Messages about VMs whose processes did not respond when the node started. */
export type UnresponsiveVmMessage =
  | VmSearchResult
  | { readonly type: 'searchAgain'; readonly unresponsive: UnresponsiveGuest };

export type OwnershipLogMessage =
  | OwnershipChanged
  | RetriedCommandAnswer
  | OwnershipConfirmation
  | ClaimEvent
  /**
   * Asks the node to propose a command to the replicated log until it is applied, even if the
   * migration session that sent it has ended.
   */
  | { readonly type: 'proposeUntilApplied'; readonly command: OwnershipCommand }
  | { readonly type: 'retryProposals' }
  /**
   * This host was removed from the cluster, or absent from its recovery. It may run only
   * `vmsToKeep`.
   */
  | { readonly type: 'removed'; readonly vmsToKeep?: readonly string[]; readonly done: () => void }
  | { readonly type: 'confirmAgain'; readonly guest: Guest };

export type MigrationSessionReport =
  | GuestDescribed
  | DryRunMessage
  | IncomingDryRunResult
  | ({ readonly type: 'received'; readonly migrationId: string } & ReceivedGuest)
  | {
      readonly type: 'sourceFinished';
      readonly migrationId: string;
      readonly outcome: Outcome<SourceSessionResult>;
    }
  | {
      readonly type: 'destinationFinished';
      readonly migrationId: string;
      readonly outcome: Outcome<DestinationResult>;
    }
  | { readonly type: 'sessionEnded'; readonly migrationId: string };

export type ClaimEvent =
  | { readonly type: 'claimInput'; readonly command: ClaimCommand; readonly input: ClaimInput }
  | { readonly type: 'reviewClaims' };

export interface Resolution {
  readonly managed: ManagedGuest;
  readonly done: Completion<void>;
}

export interface ResolveCommand {
  readonly type: 'resolveDifference';
  readonly guestName: string;
  readonly decision: DifferenceDecision;
  readonly done: Completion<void>;
}

export interface DifferenceResolved extends Resolution {
  readonly type: 'differenceResolved';
  /** What the VM was marked as, and stays after a failure. */
  readonly mark: DifferenceMark | null;
  readonly outcome: Outcome<void>;
}

export type DifferenceMessage =
  | ResolveCommand
  | (Resolution & { readonly type: 'resumeChecked'; readonly outcome: Outcome<OwnershipAnswer> })
  | DifferenceResolved;

export interface DryRunCommand {
  readonly step: 'begin';
  readonly guestName: string;
  readonly options: MigrateOptions;
  /** The measured bandwidth of the link to the destination, or 0 if it is unknown. */
  readonly linkBytesPerSec: number;
  /** Measuring the dirty rate takes a second, and only the estimate of the duration needs it. */
  readonly skipsDirtyRate?: boolean;
  /** As in `MigrateCommand`. */
  readonly mayBeStopped?: boolean;
  readonly done: Completion<MoveCheck>;
}

export interface StoppedVmSettled {
  readonly type: 'stoppedVmSettled';
  readonly guest: Guest;
  readonly outcome: Outcome<Settlement>;
}

export interface SourceCheckResult {
  readonly guest: Guest;
  readonly parameters: MigrationParameters;
  readonly dirtyBytesPerSec: number | null;
}

export type DryRunMessage = { readonly type: 'dryRun'; readonly id: string } & (
  | DryRunCommand
  | { readonly step: 'examined'; readonly outcome: Outcome<SourceCheckResult> }
  | { readonly step: 'late' }
);

/** The result of this host's preflight check for a dry run that `peer` requested. */
export interface IncomingDryRunResult {
  readonly type: 'incomingChecked';
  readonly peer: string;
  readonly id: string;
  readonly outcome: Outcome<MigrationWarnings | null>;
}

export type UnresponsiveGuest =
  | (GuestRecord & {
      readonly type: 'guest';
      /** The record of the migration that froze the VM for switchover, if any. */
      readonly freezeRecord: FreezeRecord | null;
    })
  | {
      readonly type: 'arrival';
      readonly reference: GuestReference;
      readonly record: ArrivalRecord;
    };

/** Null when the guest's process is certainly gone. */
export type FoundGuest = Guest | null;

export interface VmSearchResult {
  readonly type: 'searched';
  readonly unresponsive: UnresponsiveGuest;
  readonly outcome: Outcome<FoundGuest>;
}

export type ReleasedVmMessage =
  | { readonly type: 'pollReleased' }
  /** The log has answered a query about the VM, or the query has failed. */
  | {
      readonly type: 'releasedQueried';
      readonly vm: string;
      readonly isLogCurrent: boolean;
      /** Answers the command `release`. Absent for the query of a poll. */
      readonly onReleased: (() => void) | undefined;
    };

export type NodeMessage =
  | StoppedVmSettled
  | LinkReport
  | NodeCommand
  | UnblockedStopOrRelease
  | GuestMessage
  | OwnershipLogMessage
  | MigrationSessionReport
  | LinkModeMessage
  | UnresponsiveVmMessage
  | DifferenceMessage
  | { readonly type: 'govern' };

export type NodeContext = ActorContext<NodeMessage>;
