/** The types of the PBFT core (Castro and Liskov 1999), in the variant with digital signatures. */
import type { SignatureCheck } from '../../ports/group/signatures.ts';

/** A host's 1-based position among the cluster's hosts: voters first, sorted by name. */
export type MemberId = number;
/** Lower-case hex of SHA-256. */
export type Digest = string;

/**
 * Identifies one PBFT group by a digest of its voters and keys, and its era (log) number. Every
 * signed message includes it, so a signature cannot be replayed in another group.
 */
export interface SigningDomain {
  readonly group: Digest;
  readonly epoch: number;
}

/** Keeps the original bytes, so that a signature is verified against exactly what was signed. */
export interface SignedStatement {
  readonly statement: Uint8Array;
  readonly signature: Uint8Array;
}

export interface Vote {
  /** 0 in a checkpoint, which does not belong to a view. */
  readonly view: number;
  readonly sequence: number;
  readonly digest: Digest;
}

export interface MemberSignature {
  readonly member: MemberId;
  readonly signature: Uint8Array;
}

/** The same vote, signed by a quorum of distinct replicas. */
export interface Certificate {
  readonly vote: Vote;
  readonly signatures: readonly MemberSignature[];
}

export type VoteType = 'prePrepare' | 'prepare' | 'commit' | 'checkpoint';

export type StatementBody =
  | Request
  | { readonly type: VoteType; readonly vote: Vote }
  | ViewChange
  | {
      readonly type: 'newView';
      readonly view: number;
      readonly viewChanges: readonly SignedStatement[];
    };

export interface Request {
  readonly type: 'request';
  readonly number: number;
  readonly operations: readonly Uint8Array[];
}

export interface ViewChange {
  readonly type: 'viewChange';
  readonly view: number;
  readonly stable: Certificate | null;
  readonly prepared: readonly Certificate[];
}

export interface Statement {
  readonly member: MemberId;
  readonly body: StatementBody;
}

/**
 * Messages between replicas. Only those of the type `StatementMessage` are signed by their author. Data in the
 * other types is verified by a certificate or a digest.
 */
export type Message =
  | StatementMessage
  | ({ readonly type: 'status' } & ViewStatus)
  | { readonly type: 'committed'; readonly certificate: Certificate; readonly batch: Uint8Array }
  | {
      readonly type: 'stable';
      readonly certificate: Certificate;
      readonly chunks: readonly Digest[];
    }
  /** Sent after a restart. Asks a peer for the latest message that it has with our signature. */
  | { readonly type: 'recollect' }
  /**
   * The reply to `recollect`: the latest message signed by the receiver that the sender has seen.
   */
  | { readonly type: 'reminder'; readonly word: SignedStatement | null }
  | { readonly type: 'fetch'; readonly what: 'batch' | 'chunk'; readonly digest: Digest }
  | { readonly type: 'batch' | 'chunk'; readonly bytes: Uint8Array };

export interface StatementMessage {
  readonly type: 'statement';
  readonly signed: SignedStatement;
  /** The batch of a PRE-PREPARE. Omitted if the replicas should already have it. */
  readonly batch: Uint8Array | null;
  /** Sent with a PREPARE: the primary's signature on the matching PRE-PREPARE. */
  readonly proposalSignature: Uint8Array | null;
}

export interface ViewStatus {
  readonly view: number;
  /** False between a VIEW-CHANGE and the NEW-VIEW. */
  readonly active: boolean;
  readonly stable: number;
  readonly executed: number;
}

/**
 * A record must be durable before the messages that depend on it are sent. A replica that forgets
 * one could equivocate after a restart.
 */
export type PbftRecord =
  | {
      readonly type: 'stable';
      readonly certificate: Certificate | null;
      readonly state: Uint8Array;
    }
  | { readonly type: 'batch'; readonly bytes: Uint8Array }
  /**
   * The proposal that this replica accepted, written before it sends a PREPARE or PRE-PREPARE. On
   * the primary, `signature` may be null, because the primary can sign its proposal again.
   */
  | { readonly type: 'accepted'; readonly vote: Vote; readonly signature: Uint8Array | null }
  /** Records that a batch is prepared. Written to disk before this replica sends its COMMIT. */
  | { readonly type: 'prepared'; readonly certificate: Certificate }
  /** Written before a VIEW-CHANGE. This replica no longer votes in older views. */
  | { readonly type: 'closed'; readonly view: number }
  /** Written before this replica sends anything in the new view. */
  | { readonly type: 'entered'; readonly newView: SignedStatement };

export interface Command {
  readonly requestId: number;
  readonly command: Uint8Array;
}

export type Input =
  | { readonly type: 'start' }
  | { readonly type: 'message'; readonly from: MemberId; readonly message: Message }
  | { readonly type: 'signed'; readonly id: number; readonly signature: Uint8Array }
  /** One result per signature check, in the same order. */
  | { readonly type: 'verified'; readonly id: number; readonly valid: readonly boolean[] }
  | { readonly type: 'persisted'; readonly token: number }
  | { readonly type: 'persistFailed'; readonly reason: string }
  | { readonly type: 'timer'; readonly id: TimerId }
  /** Submits this host's commands. Those given together are sent as one signed request. */
  | { readonly type: 'propose'; readonly commands: readonly Command[] }
  | { readonly type: 'linkUp'; readonly member: MemberId };

/** `view`: the view change timeout. `status`: the periodic broadcast of this replica's progress. */
export type TimerId = 'view' | 'status';

export type Effect =
  /** Answered by `signed`. */
  | { readonly type: 'sign'; readonly id: number; readonly statement: Uint8Array }
  /** Answered by `verified`. */
  | { readonly type: 'verify'; readonly id: number; readonly checks: readonly SignatureCheck[] }
  /**
   * Answered by `persisted`, in token order. With `replaces`, the records replace all earlier ones.
   */
  | {
      readonly type: 'persist';
      readonly token: number;
      readonly records: readonly PbftRecord[];
      readonly replaces: boolean;
    }
  /**
   * Sends a message. It need not wait for the disk: the records it depends on are already durable.
   */
  | { readonly type: 'send'; readonly to: MemberId; readonly message: Message }
  | { readonly type: 'setTimer'; readonly id: TimerId; readonly atUs: number }
  | { readonly type: 'cancelTimer'; readonly id: TimerId }
  /** One of this host's commands has executed, exactly once. */
  | { readonly type: 'answered'; readonly requestId: number; readonly answer: Uint8Array }
  /** A batch has executed. `certificate` holds its COMMITs. */
  | { readonly type: 'executed'; readonly certificate: Certificate }
  | { readonly type: 'viewChanged'; readonly view: number; readonly reason: string }
  /** Only a suspicion: the replica may just be slow, partitioned or down. */
  | { readonly type: 'suspected'; readonly member: MemberId; readonly reason: string }
  /** Proof of a faulty replica, which anyone with the public keys can verify. */
  | { readonly type: 'convicted'; readonly conviction: Conviction }
  /**
   * The replica halted because its disk was rolled back: the peer `reporter` holds a message that
   * this replica signed and has no record of. `what` describes that message.
   */
  | { readonly type: 'forgot'; readonly what: string; readonly reporter: MemberId }
  | { readonly type: 'halted'; readonly reason: string };

export interface Conviction {
  readonly accused: MemberId;
  readonly offence: Offence;
  /** The one or two messages, signed by the accused replica, that prove the offence. */
  readonly proof: readonly SignedStatement[];
}

export type Offence =
  | 'two proposals'
  | 'two prepares'
  | 'two commits'
  | 'two checkpoints'
  /**
   * The replica signed conflicting votes in different phases, such as a PREPARE for one batch and a
   * COMMIT for another.
   */
  | 'two votes'
  | 'forgotten commit'
  | 'invalid view change'
  | 'invalid new view'
  | 'proposal against the new view';

/** The replicated state machine. Deterministic: no clock, randomness or host state. */
export interface PbftApplication {
  /** Must not throw. `author` is the host that signed the command. */
  execute(command: Uint8Array, author: MemberId): Uint8Array;
  /** Must return identical bytes for the same state on every replica. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

export interface PbftTiming {
  /** How long a request may wait before a view change starts. Doubles with each failed view. */
  readonly requestTimeoutUs: number;
  readonly statusIntervalUs: number;
}

export interface PbftLimits {
  /** Batches from one checkpoint to the next. */
  readonly checkpointEvery: number;
  /**
   * How many sequence numbers above the last stable checkpoint are accepted (the high watermark).
   */
  readonly window: number;
  readonly requestBytes: number;
  readonly batchBytes: number;
  readonly chunkBytes: number;
  /** The most messages per sender that may wait for signature verification. */
  readonly unverifiedPerSenderMax: number;
}

export interface PbftOptions {
  readonly self: MemberId;
  readonly members: number;
  /**
   * The number of non-voting hosts, whose ids follow the voters'. They may submit requests, and
   * execute only batches with a commit certificate.
   */
  readonly listeners?: number;
  readonly domain: SigningDomain;
  /**
   * The boot count. It must increase with each start, because request numbers are derived from it.
   */
  readonly bootCount: number;
  readonly digest: (bytes: Uint8Array) => Digest;
  readonly application: PbftApplication;
  /** The records that earlier runs of this replica wrote to disk, in order. */
  readonly restored: readonly PbftRecord[];
  readonly timing?: Partial<PbftTiming>;
  readonly limits?: Partial<PbftLimits>;
}

export interface PbftStatus extends ViewStatus {
  readonly primary: MemberId;
  /**
   * The view in which the cluster is making progress, or null if none is known. If this host has no
   * vote or is changing views alone, it is the view that f + 1 voters report as active.
   */
  readonly clusterActiveView: number | null;
  readonly halted: string | null;
  readonly isCheckingRollback: boolean;
  /**
   * Why the cluster executes nothing, or null. It is set once as many views in a row have failed as
   * there are voters, so every voter has been tried as primary. The replicas keep trying.
   */
  readonly stuckReason: string | null;
  /** The number of pending requests from all hosts. */
  readonly pending: number;
  /** The number of this host's pending commands. */
  readonly waiting: number;
}

export interface Pbft {
  step(input: Input, nowUs: number): readonly Effect[];
  status(): PbftStatus;
}
