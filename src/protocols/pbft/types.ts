/** The vocabulary of practical Byzantine fault tolerance (Castro and Liskov 1999), with signatures. */
import type { SignatureCheck } from '../../ports/group/signatures.ts';

/** A host's place among the group's hosts, by name, from 1 on. */
export type MemberId = number;
/** Lower-case hex of SHA-256. */
export type Digest = string;

/** The scope of a signature: the founders with their keys, and the epoch's set of members. */
export interface Domain {
  readonly group: Digest;
  readonly epoch: number;
}

/** The original bytes: what was signed is never encoded again from what it means. */
export interface Signed {
  readonly statement: Uint8Array;
  readonly signature: Uint8Array;
}

export interface Vote {
  /** 0 in a checkpoint, which is of no view. */
  readonly view: number;
  readonly sequence: number;
  readonly digest: Digest;
}

export interface MemberSignature {
  readonly member: MemberId;
  readonly signature: Uint8Array;
}

/** The same vote by a quorum, each member once. */
export interface Certificate {
  readonly vote: Vote;
  readonly signatures: readonly MemberSignature[];
}

export type VoteType = 'prePrepare' | 'prepare' | 'commit' | 'checkpoint';

export type Body =
  | Request
  | { readonly type: VoteType; readonly vote: Vote }
  | ViewChange
  | { readonly type: 'newView'; readonly view: number; readonly viewChanges: readonly Signed[] };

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
  readonly body: Body;
}

/** Messages between members. Only `said` carries a member's word; the rest proves itself. */
export type Message =
  | Said
  | ({ readonly type: 'status' } & ViewStatus)
  | { readonly type: 'committed'; readonly certificate: Certificate; readonly batch: Uint8Array }
  | {
      readonly type: 'stable';
      readonly certificate: Certificate;
      readonly chunks: readonly Digest[];
    }
  /** Asks for a reminder. */
  | { readonly type: 'recollect' }
  /** The receiver's own furthest word, as far as the sender has heard any. */
  | { readonly type: 'reminder'; readonly word: Signed | null }
  | { readonly type: 'fetch'; readonly what: 'batch' | 'chunk'; readonly digest: Digest }
  | { readonly type: 'batch' | 'chunk'; readonly bytes: Uint8Array };

export interface Said {
  readonly type: 'said';
  readonly signed: Signed;
  /** Beside a PRE-PREPARE, unless everybody should have it. */
  readonly batch: Uint8Array | null;
  /** Beside a PREPARE: the primary's signature under the proposal that it answers. */
  readonly proposalSignature: Uint8Array | null;
}

export interface ViewStatus {
  readonly view: number;
  /** False between a VIEW-CHANGE and the NEW-VIEW. */
  readonly active: boolean;
  readonly stable: number;
  readonly executed: number;
}

/** A record must be durable before dependent messages leave: forgetting makes a member a liar. */
export type PbftRecord =
  | {
      readonly type: 'stable';
      readonly certificate: Certificate | null;
      readonly state: Uint8Array;
    }
  | { readonly type: 'batch'; readonly bytes: Uint8Array }
  /** Before PREPARE; before PRE-PREPARE without a signature, which the primary can make again. */
  | { readonly type: 'accepted'; readonly vote: Vote; readonly signature: Uint8Array | null }
  /** Before COMMIT. */
  | { readonly type: 'prepared'; readonly certificate: Certificate }
  /** Before VIEW-CHANGE: older views are closed to this member. */
  | { readonly type: 'closed'; readonly view: number }
  /** Before anything is said in the view. */
  | { readonly type: 'entered'; readonly newView: Signed };

export interface Command {
  readonly requestId: number;
  readonly command: Uint8Array;
}

export type Input =
  | { readonly type: 'start' }
  | { readonly type: 'message'; readonly from: MemberId; readonly message: Message }
  | { readonly type: 'signed'; readonly id: number; readonly signature: Uint8Array }
  /** One answer for each check, in their order. */
  | { readonly type: 'verified'; readonly id: number; readonly valid: readonly boolean[] }
  | { readonly type: 'persisted'; readonly token: number }
  | { readonly type: 'persistFailed'; readonly reason: string }
  | { readonly type: 'timer'; readonly id: TimerId }
  /** Commands that come together share a request, and its signature. */
  | { readonly type: 'propose'; readonly commands: readonly Command[] }
  | { readonly type: 'linkUp'; readonly member: MemberId };

/** `view`: the primary's time is up. `status`: tell how far this member is. */
export type TimerId = 'view' | 'status';

export type Effect =
  /** Answered by `signed`. */
  | { readonly type: 'sign'; readonly id: number; readonly statement: Uint8Array }
  /** Answered by `verified`. */
  | { readonly type: 'verify'; readonly id: number; readonly checks: readonly SignatureCheck[] }
  /** Tokens rise by one; answered by `persisted`, in their order. `replaces`: these are all there is now. */
  | {
      readonly type: 'persist';
      readonly token: number;
      readonly records: readonly PbftRecord[];
      readonly replaces: boolean;
    }
  /** The records that the message depends on are durable already. */
  | { readonly type: 'send'; readonly to: MemberId; readonly message: Message }
  | { readonly type: 'setTimer'; readonly id: TimerId; readonly atUs: number }
  | { readonly type: 'cancelTimer'; readonly id: TimerId }
  /** The command ran, once. */
  | { readonly type: 'answered'; readonly requestId: number; readonly answer: Uint8Array }
  /** With the COMMITs that made it final. */
  | { readonly type: 'executed'; readonly certificate: Certificate }
  | { readonly type: 'viewChanged'; readonly view: number; readonly reason: string }
  /** No proof: the member may be slow, cut off or dead. */
  | { readonly type: 'suspected'; readonly member: MemberId; readonly reason: string }
  /** Proof, good for anybody who has the group's keys. */
  | { readonly type: 'convicted'; readonly conviction: Conviction }
  /** The disk went back: `witness` has this member's signature under `what`. The member has halted. */
  | { readonly type: 'forgot'; readonly what: string; readonly witness: MemberId }
  | { readonly type: 'halted'; readonly reason: string };

export interface Conviction {
  readonly accused: MemberId;
  readonly offence: Offence;
  /** All signed by the accused. */
  readonly proof: readonly Signed[];
}

export type Offence =
  | 'two proposals'
  | 'two prepares'
  | 'two commits'
  | 'two checkpoints'
  /** Votes of different phases, such as a PREPARE for one batch and a COMMIT for another. */
  | 'two votes'
  | 'forgotten commit'
  | 'invalid view change'
  | 'invalid new view'
  | 'proposal against the new view';

/** The group's replicated state machine. Deterministic: no clock, randomness or host state. */
export interface PbftApplication {
  /** Never throws; `author` signed it. */
  execute(command: Uint8Array, author: MemberId): Uint8Array;
  /** The same bytes for the same state on every member. */
  encode(): Uint8Array;
  restore(bytes: Uint8Array): void;
}

export interface PbftTiming {
  /** How long a request may wait for its turn before the primary is replaced; doubles with every failed view. */
  readonly requestUs: number;
  readonly statusUs: number;
}

export interface PbftLimits {
  /** Batches from one checkpoint to the next. */
  readonly checkpointEvery: number;
  /** Sequence numbers above the last stable checkpoint that are dealt with. */
  readonly window: number;
  readonly requestBytes: number;
  readonly batchBytes: number;
  readonly chunkBytes: number;
  /** Messages of one member whose signatures are being looked at. */
  readonly uncheckedPerMember: number;
}

export interface PbftOptions {
  readonly self: MemberId;
  readonly members: number;
  /** Hosts without a vote, numbered behind the members. They sign requests, and run only what a certificate proves. */
  readonly listeners?: number;
  readonly domain: Domain;
  /** Above that of every earlier life of this host: its requests are numbered from there on. */
  readonly life: number;
  readonly digest: (bytes: Uint8Array) => Digest;
  readonly application: PbftApplication;
  /** The records, as persisted. */
  readonly restored: readonly PbftRecord[];
  readonly timing?: Partial<PbftTiming>;
  readonly limits?: Partial<PbftLimits>;
}

export interface PbftStatus extends ViewStatus {
  readonly primary: MemberId;
  /** The view in which the group works as far as this host hears, perhaps without it; null between views. */
  readonly workingView: number | null;
  readonly halted: string | null;
  readonly isRecollecting: boolean;
  /** Why nothing runs, once as many views in a row have failed as there are members. The group goes on trying. */
  readonly stuck: string | null;
  /** Requests of any host that wait. */
  readonly pending: number;
  /** Commands of this host that wait. */
  readonly waiting: number;
}

export interface Pbft {
  step(input: Input, nowUs: number): readonly Effect[];
  status(): PbftStatus;
}
