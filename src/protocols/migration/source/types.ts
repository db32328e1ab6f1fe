/** Inputs, effects and results of the source's half of a migration. */

import type { ClusterEvent } from '../../../ports/events.ts';
import type {
  IncomingEndpoint,
  OutgoingMigration,
  RoundReport,
} from '../../../ports/hypervisor.ts';
import type { Guarded } from '../../../ports/lease.ts';
import type { DigestKey, DigestRun, Digests } from '../../../ports/memory.ts';
import type { MigrateOptions } from '../../../ports/migration.ts';
import type { VmHistory } from '../../../ports/ownership/history.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { StorageHandoverSteps } from '../../../ports/storage-handover.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import type { ConvergenceRemedy } from '../ladder.ts';
import type { CommonEffect, CommonInput, FreezeRecord, MigrationParameters } from '../types.ts';
import type { MeasuredWrites } from '../write-load.ts';

export type SourcePhase =
  | 'idle'
  /**
   * The migration's `prepare` command is proposed to the replicated log. No page is sent until it
   * is applied.
   */
  | 'proposing'
  | 'preparing'
  | 'opening'
  | 'precopy'
  /** An agent restarted. The source is finding out which pages the destination already has. */
  | 'reattaching'
  | 'stopAndCopy'
  | 'awaitLoaded'
  | 'strictVerify'
  | 'freezing'
  | 'persistingFreeze'
  /**
   * The destination was told that the VM is frozen, and may commit at any time: the point of no
   * return.
   */
  | 'frozen'
  /**
   * This host has proposed to abort the migration, while the destination may have proposed to
   * commit it. It is not yet known which of the two reached the replicated log first.
   */
  | 'outcomeUnknown'
  /**
   * The replicated log has made the destination the VM's owner. The source keeps its frozen VM
   * process until the destination reports that the VM runs there.
   */
  | 'committed'
  /**
   * The destination owns the VM, but does not answer or failed to resume it. The frozen process on
   * this host may be the only remaining copy of the VM.
   */
  | 'unconfirmed'
  /**
   * The destination has become the VM's owner for post-copy, but has not yet reported that the VM
   * runs there.
   */
  | 'switching'
  /** The VM runs at the destination, and its missing pages exist only here. */
  | 'postcopy'
  | 'unfreezing'
  | 'verifying'
  | 'releasing'
  | 'settling'
  | 'aborting'
  | 'finished';

export const IRREVERSIBLE_PHASES: ReadonlySet<SourcePhase> = new Set([
  'frozen',
  'outcomeUnknown',
  'committed',
  'unconfirmed',
  'switching',
  'postcopy',
  'unfreezing',
  'verifying',
  'releasing',
  'settling',
  'finished',
]);

export type SourceOperation =
  | 'flushStorage'
  | 'openOutgoing'
  | 'compareReceived'
  | 'compareEarly'
  | 'round'
  | 'help'
  | 'stopAndCopy'
  | 'freezeForSwitchover'
  | 'digests'
  | 'abortGuest'
  | 'unfreeze'
  | 'postcopy'
  | 'destroySource';

export const NO_STORAGE_HANDOVER: StorageHandoverSteps = {
  flushes: false,
  releases: false,
  lingers: false,
  slowForUs: 0,
};

/** Operations that complete without a value. */
export type OperationWithoutResult =
  | 'flushStorage'
  | 'freezeForSwitchover'
  | 'abortGuest'
  | 'unfreeze'
  | 'postcopy'
  | 'destroySource';

/** The progress of a comparison of both hosts' RAM while the VM runs. */
export interface EarlyComparison {
  readonly serial: number;
  isDigesting: boolean;
  nextPageToDigest: number;
  readonly unsentPieces: DigestRun[][];
  nextPageToSend: number;
  /** Keyed by the block's first page. */
  readonly pageCountByUnansweredBlock: Map<number, number>;
}

export interface RoundRates {
  readonly dirtyBytesPerSec: number;
  /** The link's current limit; 0 is unlimited. */
  readonly maxBytesPerSec: number;
  /** The part of the round that the destination read from shared storage. */
  readonly referencedBytes?: number;
  /** After a first round, what the link carried of it: neither zero pages nor references. */
  readonly dataBytes?: number | undefined;
  /** What the round put on the wire. */
  readonly wireBytes?: number | undefined;
  readonly writes?: MeasuredWrites | undefined;
}

export type SourceInput =
  | CommonInput
  | { readonly type: 'start' }
  | {
      readonly type: 'opened';
      readonly outcome: Outcome<OutgoingMigration | null>;
      readonly handover?: StorageHandoverSteps | undefined;
    }
  | ({ readonly type: 'roundDone'; readonly outcome: Outcome<RoundReport> } & RoundRates)
  /**
   * The result of comparing page hashes with the destination: how many of those pages it already
   * has with the same content.
   */
  | { readonly type: 'compareReceived'; readonly outcome: Outcome<number> }
  /**
   * The outcome of a measure to make pre-copy converge, such as throttling. An error says why it
   * was impossible.
   */
  | { readonly type: 'helped'; readonly outcome: Outcome<void> }
  | { readonly type: 'copied'; readonly outcome: Outcome<RoundReport> }
  /** The stopped VM's process has written all the state that the destination QEMU needs. */
  | { readonly type: 'written' }
  | {
      readonly type: 'done';
      readonly operation: OperationWithoutResult;
      readonly outcome: Outcome<void>;
    }
  | { readonly type: 'digests'; readonly firstPage: number; readonly outcome: Outcome<Digests> }
  | { readonly type: 'earlyDigests'; readonly serial: number; readonly outcome: Outcome<Digests> }
  /**
   * The transfer failed in the background, rather than as the result of an operation that this
   * state machine requested.
   */
  | { readonly type: 'outgoingFailed'; readonly error: DwcpError }
  /** `reason` replaces the usual error, if something other than an operator's cancel ends it. */
  | {
      readonly type: 'cancel';
      readonly reason?: DwcpError | undefined;
      readonly hasVmExited?: boolean;
    }
  | { readonly type: 'cutover' }
  | { readonly type: 'limitChanged'; readonly bytesPerSec: number }
  | { readonly type: 'rechecked'; readonly outcome: Outcome<void> }
  /** The time of day, which a held migration compares with the time of its cutover. */
  | { readonly type: 'clock'; readonly wallMs: number }
  /**
   * An operator ordered this host to kill its frozen process of the VM. The migration has
   * committed, and the VM may already have run at the destination.
   */
  | { readonly type: 'discardCopy' }
  /** The VM's process on this host has exited. */
  | { readonly type: 'copyGone' }
  | { readonly type: 'copyKept' }
  /** A restarted agent has found the VM running, although its record says that it is frozen. */
  | { readonly type: 'foundRunning' }
  /** An operator's `dwcp vm claim` has taken effect, and makes this host the owner. */
  | { readonly type: 'claimed'; readonly operator: string; readonly resumeCopy?: boolean }
  /** The replicated log's record of the VM's past owners has changed. */
  | {
      readonly type: 'history';
      readonly history: VmHistory | null;
      readonly vm: VmOwnership | null;
    };

export type SourceEffect =
  | CommonEffect
  | { readonly type: 'flushStorage' }
  /** The steps of `StorageHandover` that get no answer. */
  | { readonly type: 'storage'; readonly step: 'writeBack' | 'release' }
  | {
      readonly type: 'openOutgoing';
      readonly endpoint: IncomingEndpoint;
      readonly digestKey: DigestKey;
      readonly startOverReason?: string;
    }
  /**
   * Asks the destination to hash pages that it has received, with the outgoing migration's hash
   * key.
   */
  | { readonly type: 'askReceived'; readonly firstPage: number; readonly pageCount: number }
  | { readonly type: 'compareReceived'; readonly firstPage: number; readonly hashes: Uint8Array }
  | { readonly type: 'round' }
  /** Gets no answer. */
  | { readonly type: 'easeThrottle'; readonly percent: number }
  /** Repeats the VM's preflight check for a cutover. Answered with the input `rechecked`. */
  | { readonly type: 'recheck' }
  /** Answers every pending request to cut over. */
  | { readonly type: 'cutoverAnswered'; readonly outcome: Outcome<void> }
  /**
   * Takes a measure to make pre-copy converge, such as throttling. Answered with the input
   * `helped`.
   */
  | { readonly type: 'help'; readonly help: ConvergenceRemedy }
  | { readonly type: 'stopAndCopy' }
  | { readonly type: 'freezeForSwitchover' }
  /**
   * Pauses the VM for post-copy, without freezing its process. The result arrives as the input
   * `done` with the operation `freezeForSwitchover`.
   */
  | { readonly type: 'stopForPostcopy' }
  /**
   * Starts post-copy, only after the commit is applied. Completes when every page is at the
   * destination.
   */
  | { readonly type: 'postcopy' }
  | { readonly type: 'digests'; readonly firstPage: number; readonly pageCount: number }
  /** As `digests`, while the VM runs. */
  | {
      readonly type: 'earlyDigests';
      readonly serial: number;
      readonly firstPage: number;
      readonly pageCount: number;
    }
  | {
      readonly type: 'resend';
      readonly runs: readonly (readonly [firstPage: number, pageCount: number])[];
    }
  /** Durably marks the frozen copy as kept for an operator. Answered with `copyKept`. */
  | { readonly type: 'keepCopy' }
  | { readonly type: 'abortGuest' }
  | { readonly type: 'unfreeze' }
  | { readonly type: 'destroySource' }
  | { readonly type: 'finished'; readonly result: SourceResult };

export type SourceResult =
  | {
      readonly type: 'moved';
      readonly verification: PageComparisonResult | null;
      /** The frozen process was not destroyed, because the destination's copy differs. */
      readonly isCopyKept?: true;
    }
  | { readonly type: 'stayed'; readonly error: DwcpError }
  /**
   * The VM ended or changed owner for a reason other than this migration. Its frozen process on
   * this host is killed.
   */
  | { readonly type: 'lost'; readonly error: DwcpError };

export interface PageComparisonResult {
  readonly comparedPages: number;
  readonly differentPages: number;
  readonly complete: boolean;
  /**
   * Why the comparison of source and destination memory stopped before the last page. Null if it
   * covered every page, or if the cause is unknown.
   */
  readonly earlyEndReason: string | null;
  /** Why the destination compared the pages as they arrived, and not its RAM. */
  readonly unreadRamReason?: string;
  /**
   * The migrated disks. `isEqual` is null if a disk was only partly verified and showed no
   * difference.
   */
  readonly disks: readonly { readonly name: string; readonly isEqual: boolean | null }[];
}

/**
 * Describes a migration to its source. Built from an operator's request or from a stored record.
 */
export interface SourceMigrationSpec {
  readonly parameters: MigrationParameters;
  readonly to: string;
  readonly reference: FreezeRecord['reference'];
  /** The operator's options. Absent if the migration was restored frozen. */
  readonly asked?: MigrateOptions & Guarded;
  /**
   * True if the agent restarted and found that its previous process had already frozen the VM for
   * switchover.
   */
  readonly isRestoredFrozen?: boolean;
  /**
   * Set together with `isRestoredFrozen` if the switchover that the agent's restart interrupted was a
   * switch to post-copy.
   */
  readonly isPostcopy?: boolean;
  /**
   * Set together with `isRestoredFrozen` if the VM is known to have run at the destination, which makes
   * the VM's frozen process on this host out of date.
   */
  readonly isOutdated?: boolean;
  /** Set together with `isRestoredFrozen`, whose parameters do not describe the VM. */
  readonly hasWritableDisks?: boolean;
  /** True if the agent restarted during pre-copy, and this migration continues that pre-copy. */
  readonly isResumedPrecopy?: boolean;
}

export interface SourceOptions extends SourceMigrationSpec {
  readonly self: string;
  readonly isLinkUp: boolean;
  /**
   * The record of the VM's past owners, from this host's copy of the replicated log when the
   * migration begins.
   */
  readonly history?: VmHistory | null;
  /** Lists all of the cluster's events. Only the end of a stopped VM's migration needs them. */
  readonly listEvents?: () => readonly ClusterEvent[];
  /** The agent restarted, and found that the frozen VM's process no longer exists. */
  readonly isFrozenProcessGone?: boolean;
}
