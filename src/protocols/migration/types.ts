/**
 * The messages, records, effects and inputs that the source and the destination share.
 *
 * - Source: apply `prepare`, send PrepareRequest, copy in rounds, send Copied, freeze the VM, write
 *   the freeze record, send Fenced.
 * - Destination: send PrepareReply, send Loaded, write the arrival record, apply `commit`, resume
 *   the VM, send Resumed.
 *
 * The replicated log says who owns the VM. Each host acts only on entries that it has applied,
 * never on a clock, an error or a statement from the peer.
 */

import { ABILITIES_BY_GUEST_KIND } from '../../ports/guest-kinds.ts';
import type {
  DiskDescription,
  GuestReference,
  IncomingEndpoint,
  MigratedKind,
} from '../../ports/hypervisor.ts';
import type { Digests } from '../../ports/memory.ts';
import type { MigrateOptions } from '../../ports/migration.ts';
import type {
  OwnershipAnswer,
  OwnershipCommand,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import type { Launch } from '../../ports/vmm/launch-data.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import type { DifferenceMark } from './difference.ts';

export type VerifyMode = 'after' | 'strict' | 'off';

/** The most digests in a DigestBlock: 64 KiB, well under a control frame. */
export const DIGEST_BLOCK_PAGES = 8192;
/** The most pages of memory that a host digests at a time, and that a block may cover: 512 MiB. */
export const DIGEST_PIECE_PAGES_MAX = 131_072;
/**
 * The limit on unanswered digest blocks, so that a slow destination never fills the control
 * channel.
 */
export const DIGEST_BLOCKS_IN_FLIGHT_MAX = 4;

/**
 * A VM that has just resumed has cold caches and waiting clients, so on a busy host any other work
 * adds to its downtime. It gets this head start over the destination's first poll, and over the
 * verification. The poll restores QEMU's settings, so it must come before the migration ends.
 */
export const HEAD_START_US = { poll: 50_000, verification: 75_000 } as const;

/**
 * The longest that a migration may wait for a broken link to recover. It is bounded because a
 * half-migrated VM occupies memory on both hosts.
 */
export const RESUME_GRACE_MS_MAX = 3_600_000;

/** The longest JSON field that any release accepts, such as a VM's launch data. */
export const JSON_FIELD_BYTES_MAX: number = 64 * 1024;

/**
 * How many page hashes the source requests at once when it asks which pages the destination already
 * has. The reply is then 64 KiB.
 */
export const PAGES_PER_HASH_REQUEST = 4096;
export const HASH_REQUESTS_IN_FLIGHT_MAX = 4;

export interface MigrationParameters {
  readonly migrationId: string;
  readonly guestName: string;
  readonly guestKind: MigratedKind;
  readonly transferId: number;
  /**
   * The ownership epoch (a counter that rises with each new owner) under which the destination will
   * own the VM.
   */
  readonly epoch: number;
  readonly memoryBytes: number;
  readonly pageBytes: number;
  readonly machine: Readonly<Record<string, string>>;
  readonly launch: Launch;
  readonly maxDowntimeMs: number;
  /** How long a broken link may stay down while the VM runs; 0 aborts at once. */
  readonly resumeGraceMs: number;
  readonly verify: VerifyMode;
  /**
   * Both QEMUs are prepared for post-copy, so that the source can switch to it as a last resort.
   */
  readonly allowPostcopy: boolean;
  /**
   * The random key for this migration's page digests. Absent in a dry run, and in a record that
   * is too old to continue from, whose migration is aborted.
   */
  readonly digestKey?: string;
  /** The disks that move with the VM; absent: none. */
  readonly disks?: readonly DiskDescription[];
  /** The source waits for a cutover. */
  readonly isHeld?: true;
  /** When a held migration cuts over by itself, in milliseconds since 1970. */
  readonly cutoverAt?: number;
}

export interface EarlyDigestBlock {
  readonly serial: number;
  readonly firstPage: number;
  readonly digests: Digests;
}

export type MigrationMessage =
  | { readonly type: 'prepareRequest'; readonly parameters: MigrationParameters }
  | {
      readonly type: 'prepareReply';
      readonly outcome: Outcome<IncomingEndpoint>;
    }
  | {
      readonly type: 'roundDone';
      readonly round: number;
      readonly sentPages: number;
      readonly remainingBytes: number;
      /** The predicted downtime of a cutover. Present only while a held copy is current. */
      readonly heldDowntimeMs?: number;
    }
  /** Asks the destination to repeat its admission check, before the cutover of a held migration. */
  | { readonly type: 'recheck'; readonly serial: number }
  | { readonly type: 'rechecked'; readonly serial: number; readonly outcome: Outcome<void> }
  /** Digests of the running VM's memory. `serial` counts the source's comparisons. */
  | ({ readonly type: 'earlyDigests' } & EarlyDigestBlock)
  /** The outcome has a bit for each page of the block, set if it differs. It is empty if none does. */
  | {
      readonly type: 'earlyResult';
      readonly serial: number;
      readonly firstPage: number;
      readonly outcome: Outcome<Uint8Array>;
    }
  | { readonly type: 'copied' }
  /**
   * Sent by the source after a broken link is back: the migration continues, and the destination
   * should repeat its last message, which may have been lost.
   */
  | { readonly type: 'reattach' }
  /** The destination's process is slow to start, but has made progress since the last such message. */
  | { readonly type: 'starting' }
  /** The destination's process, which was still starting at `prepareReply`, now waits for the VM. */
  | { readonly type: 'started' }
  /**
   * Sent after an agent restart. Asks the destination to continue the migration with the pages that
   * it already has.
   */
  | { readonly type: 'reattachAfterRestart' }
  /** Asks for hashes of received pages. At most {@link HASH_REQUESTS_IN_FLIGHT_MAX} are unanswered. */
  | {
      readonly type: 'heldRequest';
      readonly firstPage: number;
      readonly pageCount: number;
      readonly key: Uint8Array;
    }
  | { readonly type: 'heldPages'; readonly firstPage: number; readonly hashes: Uint8Array }
  | { readonly type: 'loaded' }
  /**
   * The source has stopped the VM for the switchover. With `postcopy`, the remaining pages follow
   * after the destination has become the VM's owner.
   */
  | {
      readonly type: 'fenced';
      readonly epoch: number;
      readonly postcopy: boolean;
      /** The VM was paused, by its operator or by itself, and arrives paused. */
      readonly staysPaused?: boolean;
    }
  /** The VM runs at the destination. The source never takes this as proof of ownership. */
  /** `isWhole`: all pages have arrived, which in post-copy happens after the resume. */
  | { readonly type: 'resumed'; readonly isWhole: boolean }
  /**
   * The source has seen the change of owner in the replicated log, and asks whether the VM runs at
   * the destination.
   */
  | { readonly type: 'resumedQuery'; readonly postcopy?: boolean }
  | { readonly type: 'abort'; readonly errorCode: string; readonly reason: string }
  | {
      readonly type: 'digestBlock';
      readonly firstPage: number;
      readonly digests: Digests;
      readonly last: boolean;
    }
  /** The counts are cumulative. The message that covers every page is the final result. */
  | {
      readonly type: 'verifyResult';
      readonly comparedPages: number;
      readonly differentPages: number;
      readonly firstDifferent: readonly number[];
    }
  | { readonly type: 'migrationFailed'; readonly error: DwcpError };

/**
 * Stored on the source as `fence/<migrationId>`. While this record exists, the source must not run
 * the VM, even after an agent restart.
 */
export interface FreezeRecord {
  readonly migrationId: string;
  readonly guestName: string;
  readonly to: string;
  readonly epoch: number;
  readonly reference: GuestReference;
  /**
   * True for post-copy, where the VM is paused but its process is not stopped, because it must
   * serve pages.
   */
  readonly postcopy: boolean;
  /**
   * The VM has run at the destination, so its stopped process on the source must never run again.
   */
  readonly isOutdated?: boolean;
  readonly hasWritableDisks: boolean;
}

/**
 * Stored at the destination as `arrival/<migrationId>` just before it becomes the VM's owner. It
 * lets a restarted agent find the received VM and finish the migration.
 */
export interface ArrivalRecord {
  readonly migrationId: string;
  readonly guestName: string;
  readonly from: string;
  /**
   * The ownership epoch (a counter that rises with each new owner) under which this host will own
   * the VM.
   */
  readonly epoch: number;
  readonly reference: GuestReference;
  /**
   * True for post-copy: pages are still missing, and the VM fetches them from the source through
   * this agent.
   */
  readonly postcopy: boolean;
  /** The VM stays paused until an operator resumes it. */
  readonly isHeld?: boolean;
  /** The host's boot in which the VM arrived. Absent if it is unknown. */
  readonly bootId?: string;
}

/**
 * `incoming/<migrationId>` on the destination: locates a partly received VM. The record lists no
 * pages, because the memory of the VM's process shows which pages arrived. After a reboot that
 * process is gone.
 */
export interface IncomingMigrationRecord {
  readonly from: string;
  readonly parameters: MigrationParameters;
  readonly reference: GuestReference;
}

/** `outgoing/<migrationId>` at the source: lets a restarted agent continue the rounds. */
export interface OutgoingMigrationRecord {
  readonly to: string;
  readonly parameters: MigrationParameters;
  readonly reference: GuestReference;
  /** The migration's options, with its latest bandwidth limit. Only `parameters` says whether it is held. */
  readonly asked: MigrateOptions;
}

/** `guest/<name>`: lets a restarted agent adopt the VM again. */
export interface GuestRecord {
  readonly reference: GuestReference;
  readonly epoch: number;
  /** Present until an operator has decided about a difference. */
  readonly difference?: DifferenceMark | undefined;
}

export type MigrationRecord =
  | { readonly kind: 'fence'; readonly value: FreezeRecord }
  | { readonly kind: 'arrival'; readonly value: ArrivalRecord }
  | { readonly kind: 'incoming'; readonly value: IncomingMigrationRecord }
  | { readonly kind: 'outgoing'; readonly value: OutgoingMigrationRecord }
  | { readonly kind: 'guest'; readonly value: GuestRecord };

export interface KeyedRecord {
  readonly key: string;
  readonly record: MigrationRecord;
}

/**
 * Effects that both sides share. The driver performs them in array order; a `send` whose `after`
 * names a token happens only once that token's `persist` completed, and the driver asserts it.
 */
export type RecordPersistenceEffect =
  | ({ readonly type: 'persist'; readonly token: string } & KeyedRecord)
  | { readonly type: 'forget'; readonly token: string; readonly key: string };

export type CommonEffect =
  | RecordPersistenceEffect
  /**
   * Says what will probably be persisted during the pause, so that most of the writing can be done
   * before. It stores nothing, and has no answer.
   */
  | ({ readonly type: 'prewrite' } & KeyedRecord)
  | { readonly type: 'send'; readonly after: string | null; readonly message: MigrationMessage }
  /**
   * Proposes a command to the replicated log; answered with the input `proposed`. With a null
   * timeout it waits for a quorum indefinitely.
   */
  | {
      readonly type: 'propose';
      readonly token: string;
      readonly command: OwnershipCommand;
      readonly timeoutMs: number | null;
    }
  /**
   * Proposes the command to the replicated log until it is applied, even after this migration ends.
   * No result is reported back.
   */
  | { readonly type: 'proposeUntilApplied'; readonly command: OwnershipCommand }
  | { readonly type: 'setTimer'; readonly id: string; readonly atUs: number }
  | { readonly type: 'cancelTimer'; readonly id: string }
  /** A decision with its reason, for the log and the progress line. */
  | { readonly type: 'decided'; readonly what: string; readonly reason: string };

export type CommonInput =
  | { readonly type: 'message'; readonly message: MigrationMessage }
  | { readonly type: 'linkUp'; readonly peerRestarted: boolean }
  /** `isRefusal`: the peer's identity was refused, so waiting is useless. */
  | { readonly type: 'linkDown'; readonly error: DwcpError; readonly isRefusal?: boolean }
  /** The link is up but has no data connection. `error` is null once it has one again. */
  | { readonly type: 'dataProblem'; readonly error: DwcpError | null }
  | { readonly type: 'timer'; readonly id: string }
  | { readonly type: 'stored'; readonly token: string; readonly outcome: Outcome<void> }
  /** This host applied the command, or could not propose it. */
  | {
      readonly type: 'proposed';
      readonly token: string;
      readonly outcome: Outcome<OwnershipAnswer>;
    }
  /** This host applied an entry about the VM. The state may be replayed or already outdated. */
  | { readonly type: 'applied'; readonly vm: VmOwnership | null };

export type Timed<I> = I & { readonly nowUs: number };

/** Whether the migration continues when an agent dies and restarts during pre-copy. */
export function survivesAgentRestart({ resumeGraceMs }: MigrationParameters): boolean {
  return resumeGraceMs > 0;
}

/** Whether the received pages also survive an agent restart. If not, all pages are sent again. */
export function keepsPagesOnAgentRestart(parameters: MigrationParameters): boolean {
  return (
    ABILITIES_BY_GUEST_KIND[parameters.guestKind].canReattach && survivesAgentRestart(parameters)
  );
}

export function recordKey(kind: MigrationRecord['kind'], id: string): string {
  return `${kind}/${id}`;
}

export function isLive({ guestKind }: Pick<MigrationParameters, 'guestKind'>): boolean {
  return ABILITIES_BY_GUEST_KIND[guestKind].isLive;
}
