/**
 * The state that all parts of a PBFT replica share, and the helpers that collect a step's effects.
 */
import { assert } from '../../util/assert.ts';
import { pbftQuorumOf, weakQuorumOf } from '../consensus/quorum.ts';
import { NULL_BATCH } from './batch.ts';
import type { SignedViewChange, ValidationParameters } from './certificate.ts';
import { EquivocationDetector } from './evidence/equivocation-detector.ts';
import { PBFT_TIMING, resolvePbftLimits } from './limits.ts';
import { PbftReplicatedState } from './machine.ts';
import { OwnRequests } from './own-requests.ts';
import { UnsentStatements } from './pending-statements.ts';
import { primaryOf } from './primary.ts';
import { LastStatements } from './recovery/last-statements.ts';
import { SignatureVerifier } from './signature-verifier.ts';
import { type SignedVote, type Slot, Slots } from './slots.ts';
import type {
  Certificate,
  Digest,
  Effect,
  MemberId,
  Message,
  PbftLimits,
  PbftOptions,
  PbftRecord,
  PbftTiming,
  Request,
  SignedStatement,
  StatementBody,
  StatementMessage,
  TimerId,
  ViewStatus,
  Vote,
} from './types.ts';
import type { NewViewOrder } from './views/new-view-order.ts';

/** A request from any host that has not executed yet. */
export interface PendingRequest {
  readonly request: Request;
  readonly signed: SignedStatement;
  readonly sinceUs: number;
  /** The last view in which this replica, as primary, put the request in a batch. 0 if never. */
  proposedInView: number;
}

/** The state at a sequence number. The vote's digest is the hash of the chunk digests. */
export interface Checkpoint {
  readonly vote: Vote;
  readonly state: Uint8Array;
  readonly chunks: readonly Digest[];
}

/**
 * The latest checkpoint that a quorum has signed, which replaces all older records. The certificate
 * is null for the initial, empty state.
 */
export interface StableCheckpoint {
  readonly certificate: Certificate | null;
  readonly state: Uint8Array;
  readonly chunks: readonly Digest[];
}

/**
 * A PRE-PREPARE that is buffered until this replica has entered the message's view and has received
 * the batch of requests that the message proposes.
 */
export interface BufferedPrePrepare {
  readonly vote: Vote;
  readonly signature: Uint8Array;
}

/** Votes up to this far below the last stable checkpoint are still checked for equivocation. */
const EQUIVOCATION_LOOKBACK_SEQUENCES = 256;

export class PbftState {
  readonly self: MemberId;
  readonly validationParameters: ValidationParameters;
  /** The number of voting replicas plus non-voting listeners. */
  readonly voterAndNonVoterCount: number;
  readonly quorum: number;
  readonly weakQuorum: number;
  readonly timing: PbftTiming;
  readonly limits: PbftLimits;
  readonly digest: (bytes: Uint8Array) => Digest;
  readonly nullDigest: Digest;
  readonly machine: PbftReplicatedState;
  readonly equivocationDetector: EquivocationDetector;
  readonly verifier: SignatureVerifier;
  readonly unsentStatements: UnsentStatements;
  /** Our own broadcast statements, which this replica processes at the end of the step. */
  readonly loopbackStatements: {
    readonly body: StatementBody;
    readonly message: StatementMessage;
  }[] = [];
  nowUs = 0;
  haltReason: string | null = null;

  // after a restart
  /**
   * True after a restart, until a quorum has confirmed that this replica's disk was not rolled
   * back. The replica signs nothing in the meantime.
   */
  isCheckingRollback: boolean;
  readonly rollbackCheckRepliers: Set<MemberId> = new Set();
  readonly lastStatements: LastStatements = new LastStatements();

  // the view
  view = 1;
  isViewActive = true;
  /** The NEW-VIEW that started the active view. Null in the first view. */
  newView: SignedStatement | null = null;
  /** The batches that carried over into the active view. */
  newViewOrder: NewViewOrder | null = null;
  /** Each member's latest VIEW-CHANGE. */
  readonly viewChanges: Map<MemberId, SignedViewChange> = new Map();
  viewOfLastSentNewView = 0;
  /** Our own NEW-VIEW while it is persisted but not yet sent. A checkpoint must keep it on disk. */
  unsentNewView: SignedStatement | null = null;
  /** The view whose NEW-VIEW timer has been started. */
  viewOfNewViewTimer = 0;
  /** The number of consecutive views in which nothing executed. */
  failedViewCount = 0;
  /** Why the cluster executes nothing, once every voter has failed as primary. Otherwise null. */
  stallReason: string | null = null;

  // ordering of batches
  /** The sequence number of the next proposal, while this member is the primary. */
  nextSequence = 1;
  lastExecutedSequence = 0;
  readonly slots: Slots = new Slots();
  readonly bufferedPrePrepares: Map<number, BufferedPrePrepare> = new Map();
  readonly batches: Map<Digest, Uint8Array> = new Map();
  /** The digests of the batches that have been written to disk. */
  readonly persistedBatchDigests: Set<Digest> = new Set();

  /**
   * The offences already proven, as `<replica id> <offence>`, so that each is reported only once.
   */
  readonly reportedOffences: Set<string> = new Set();

  // requests
  /** At most one request per host, because a host waits for its results before sending the next. */
  readonly pendingRequests: Map<MemberId, PendingRequest> = new Map();
  requestUnderViewTimer: { readonly member: MemberId; readonly number: number } | null = null;
  readonly ownRequests: OwnRequests;

  // checkpoints
  stableCheckpoint: StableCheckpoint;
  /** Our own checkpoints that are not stable yet. */
  readonly unstableCheckpoints: Map<number, Checkpoint> = new Map();
  readonly checkpointVotes: Map<number, Map<MemberId, SignedVote>> = new Map();
  /** The state transfer in progress. */
  transfer: StateTransfer | null = null;

  /** The progress that each other member last reported. */
  readonly peerViewStatuses: Map<MemberId, ViewStatus> = new Map();

  #effects: Effect[] = [];
  #unwrittenRecords: PbftRecord[] = [];
  #nextWriteReplacesLog = false;
  #lastIssuedWriteToken = 0;
  durableWriteToken = 0;

  constructor(options: PbftOptions) {
    const { self, members, domain, digest } = options;
    this.voterAndNonVoterCount = members + (options.listeners ?? 0);
    assert(self >= 1 && self <= this.voterAndNonVoterCount, "the replica's id is in range");
    this.self = self;
    this.timing = { ...PBFT_TIMING, ...options.timing };
    this.limits = resolvePbftLimits(options.limits);
    const { checkpointEvery, window } = this.limits;
    this.validationParameters = { domain, members, batchesPerCheckpoint: checkpointEvery, window };
    // On the first start this key has signed nothing yet, so there is no rollback to detect.
    this.isCheckingRollback = options.bootCount > 1 && !this.isNonVoter;
    this.quorum = pbftQuorumOf(members);
    this.weakQuorum = weakQuorumOf(members);
    this.digest = digest;
    this.nullDigest = digest(NULL_BATCH);
    this.batches.set(this.nullDigest, NULL_BATCH);
    this.machine = new PbftReplicatedState(options.application);
    this.equivocationDetector = new EquivocationDetector(
      domain,
      members,
      EQUIVOCATION_LOOKBACK_SEQUENCES,
    );
    const emit = (effect: Effect): void => this.emit(effect);
    this.verifier = new SignatureVerifier(this.limits.unverifiedPerSenderMax, emit);
    this.unsentStatements = new UnsentStatements((id, statement) =>
      emit({ type: 'sign', id, statement }),
    );
    this.ownRequests = new OwnRequests(options.bootCount, this.limits.requestBytes);
    this.stableCheckpoint = { certificate: null, state: this.machine.encode(), chunks: [] };
  }

  get members(): number {
    return this.validationParameters.members;
  }
  get isNonVoter(): boolean {
    return this.self > this.members;
  }
  get primary(): MemberId {
    return primaryOf(this.view, this.members);
  }
  get isPrimary(): boolean {
    return this.isViewActive && this.primary === this.self;
  }
  get lowWatermark(): number {
    return this.stableCheckpoint.certificate?.vote.sequence ?? 0;
  }

  isInWindow(sequence: number): boolean {
    return sequence > this.lowWatermark && sequence <= this.lowWatermark + this.limits.window;
  }

  slotAt(sequence: number): Slot {
    return this.slots.at(sequence);
  }

  /**
   * Whether a vote for `sequence` is close enough to the sequence numbers in progress to be stored.
   * Without this limit, a faulty replica could fill memory with votes for arbitrary numbers.
   */
  isInVoteRetentionRange(sequence: number): boolean {
    const { lowWatermark, limits } = this;
    return (
      sequence >= lowWatermark - EQUIVOCATION_LOOKBACK_SEQUENCES &&
      sequence <= lowWatermark + 4 * limits.window
    );
  }

  emit(effect: Effect): void {
    this.#effects.push(effect);
  }

  sendToOthers(message: Message): void {
    for (let to = 1; to <= this.members; to += 1) {
      if (to !== this.self) this.emit({ type: 'send', to, message });
    }
  }

  sendToNonVoters(message: Message): void {
    if (this.isNonVoter) return;
    for (let to = this.members + 1; to <= this.voterAndNonVoterCount; to += 1)
      this.emit({ type: 'send', to, message });
  }

  setTimer(id: TimerId, delayUs: number): void {
    this.emit({ type: 'setTimer', id, atUs: this.nowUs + delayUs });
  }

  /**
   * Queues a record. All records of a step are written together at its end, in the order queued.
   */
  persist(record: PbftRecord): void {
    this.#unwrittenRecords.push(record);
  }

  /** Replaces all records on disk with these. */
  replaceRecords(records: readonly PbftRecord[]): void {
    this.#unwrittenRecords = [...records];
    this.#nextWriteReplacesLog = true;
  }

  /**
   * The id of the last disk write so far, counting the one that this step will issue. A message
   * created now may be sent only once that write is durable.
   */
  get lastWriteToken(): number {
    return this.#lastIssuedWriteToken + (this.#unwrittenRecords.length > 0 ? 1 : 0);
  }

  begin(nowUs: number): void {
    assert(Number.isSafeInteger(nowUs) && nowUs >= this.nowUs, 'time is a monotonic integer');
    this.nowUs = nowUs;
  }

  finish(): readonly Effect[] {
    const effects = this.#effects;
    this.#effects = [];
    if (this.#unwrittenRecords.length === 0) return effects;
    const records = this.#unwrittenRecords;
    const replaces = this.#nextWriteReplacesLog;
    this.#unwrittenRecords = [];
    this.#nextWriteReplacesLog = false;
    this.#lastIssuedWriteToken += 1;
    return [{ type: 'persist', token: this.#lastIssuedWriteToken, records, replaces }, ...effects];
  }

  halt(reason: string): readonly Effect[] {
    this.haltReason = reason;
    this.#effects = [];
    this.#unwrittenRecords = [];
    return [{ type: 'halted', reason }];
  }
}

export interface StateTransfer {
  readonly certificate: Certificate;
  readonly chunks: readonly Digest[];
  readonly receivedChunks: Map<Digest, Uint8Array>;
  /** Our own state differs from the quorum's, so execution stops until the transfer completes. */
  readonly repairsDivergedState: boolean;
  /** The replica that chunks are fetched from. Each retry moves on to the next one. */
  source: MemberId;
}
