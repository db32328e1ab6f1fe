/** The state that all parts of a member share, and how they put effects down. */
import { assert } from '../../util/assert.ts';
import { quorumOf, weakQuorumOf } from '../consensus/quorum.ts';
import { NULL_BATCH } from './batch.ts';
import type { Rules, SignedViewChange } from './certificate.ts';
import { Witness } from './evidence/witness.ts';
import { Gate } from './gate.ts';
import { checkedLimits, PBFT_TIMING } from './limits.ts';
import { PbftMachine } from './machine.ts';
import { OwnRequests } from './own-requests.ts';
import { primaryOf } from './primary.ts';
import { LastWords } from './recovery/last-words.ts';
import type { Transfer } from './recovery/transfer.ts';
import { Sayings } from './sayings.ts';
import { type GivenVote, type Slot, Slots } from './slots.ts';
import type {
  Body,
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
  Said,
  Signed,
  TimerId,
  ViewStatus,
  Vote,
} from './types.ts';
import type { NewViewOrder } from './views/new-view-order.ts';

/** A request that did not run yet, of whichever host. */
export interface PendingRequest {
  readonly request: Request;
  readonly signed: Signed;
  readonly sinceUs: number;
  /** The view in which this member proposed it last. */
  proposedIn: number;
}

/** The state at a sequence number; the vote's digest is that of its chunks' digests. */
export interface Checkpoint {
  readonly vote: Vote;
  readonly state: Uint8Array;
  readonly chunks: readonly Digest[];
}

/** The checkpoint that replaces everything older. No certificate means the group's initial, empty state. */
export interface Stable {
  readonly certificate: Certificate | null;
  readonly state: Uint8Array;
  readonly chunks: readonly Digest[];
}

/** A PRE-PREPARE that waits for its view or its batch. */
export interface EarlyProposal {
  readonly vote: Vote;
  readonly signature: Uint8Array;
}

/** Votes for places so far below the last stable checkpoint still convict. */
const WITNESS_HORIZON = 256;

export class PbftState {
  readonly self: MemberId;
  readonly rules: Rules;
  /** Members and listeners. */
  readonly hosts: number;
  readonly quorum: number;
  readonly weakQuorum: number;
  readonly timing: PbftTiming;
  readonly limits: PbftLimits;
  readonly digest: (bytes: Uint8Array) => Digest;
  readonly nullDigest: Digest;
  readonly machine: PbftMachine;
  readonly witness: Witness;
  readonly gate: Gate;
  readonly sayings: Sayings;
  /** Said to all; this member hears them at the end of the step. */
  readonly ownWords: { readonly body: Body; readonly said: Said }[] = [];
  nowUs = 0;
  halted: string | null = null;

  // after a restart
  /** This member does not know yet whether its disk went back, and signs nothing. */
  isRecollecting: boolean;
  readonly remindedBy: Set<MemberId> = new Set();
  readonly lastWords: LastWords = new LastWords();

  // the view
  view = 1;
  active = true;
  /** The NEW-VIEW that founded the active view; null in the first view. */
  newView: Signed | null = null;
  /** The batches that carried over into the active view. */
  order: NewViewOrder | null = null;
  /** Each member's latest VIEW-CHANGE. */
  readonly viewChanges: Map<MemberId, SignedViewChange> = new Map();
  newViewSaidFor = 0;
  /** The own NEW-VIEW while it is written down and not said yet: a checkpoint must not drop it from the disk. */
  founding: Signed | null = null;
  /** The view for whose NEW-VIEW a time is set. */
  timedView = 0;
  /** Views in a row in which nothing ran. */
  failedViews = 0;
  /** See `PbftStatus`. */
  stuck: string | null = null;

  // the order
  /** The sequence number of the next proposal, while this member is the primary. */
  nextSequence = 1;
  executed = 0;
  readonly slots: Slots = new Slots();
  readonly early: Map<number, EarlyProposal> = new Map();
  readonly batches: Map<Digest, Uint8Array> = new Map();
  /** Batches that are on the disk. */
  readonly recorded: Set<Digest> = new Set();

  /** `accused offence`: each is told once. */
  readonly convicted: Set<string> = new Set();

  // requests
  /** One of each host: it waits for its answers before it asks again. */
  readonly pending: Map<MemberId, PendingRequest> = new Map();
  waitingFor: { readonly member: MemberId; readonly number: number } | null = null;
  readonly own: OwnRequests;

  // checkpoints
  stable: Stable;
  /** Own ones that are not stable yet. */
  readonly checkpoints: Map<number, Checkpoint> = new Map();
  readonly checkpointVotes: Map<number, Map<MemberId, GivenVote>> = new Map();
  /** A state that is on its way here. */
  transfer: Transfer | null = null;

  /** The progress that each other member last reported. */
  readonly standings: Map<MemberId, ViewStatus> = new Map();

  #effects: Effect[] = [];
  #records: PbftRecord[] = [];
  #replaces = false;
  #token = 0;
  durableToken = 0;

  constructor(options: PbftOptions) {
    const { self, members, domain, digest } = options;
    this.hosts = members + (options.listeners ?? 0);
    assert(self >= 1 && self <= this.hosts, 'a member is one of its group');
    this.self = self;
    this.timing = { ...PBFT_TIMING, ...options.timing };
    this.limits = checkedLimits(options.limits);
    const { checkpointEvery, window } = this.limits;
    this.rules = { domain, members, checkpointEvery, window };
    // A key has signed nothing before its first life.
    this.isRecollecting = options.life > 1 && !this.isListener;
    this.quorum = quorumOf(members);
    this.weakQuorum = weakQuorumOf(members);
    this.digest = digest;
    this.nullDigest = digest(NULL_BATCH);
    this.batches.set(this.nullDigest, NULL_BATCH);
    this.machine = new PbftMachine(options.application);
    this.witness = new Witness(domain, members, WITNESS_HORIZON);
    const emit = (effect: Effect): void => this.emit(effect);
    this.gate = new Gate(this.limits.uncheckedPerMember, emit);
    this.sayings = new Sayings((id, statement) => emit({ type: 'sign', id, statement }));
    this.own = new OwnRequests(options.life, this.limits.requestBytes);
    this.stable = { certificate: null, state: this.machine.encode(), chunks: [] };
  }

  get members(): number {
    return this.rules.members;
  }
  get isListener(): boolean {
    return this.self > this.members;
  }
  get primary(): MemberId {
    return primaryOf(this.view, this.members);
  }
  get isPrimary(): boolean {
    return this.active && this.primary === this.self;
  }
  get low(): number {
    return this.stable.certificate?.vote.sequence ?? 0;
  }

  isInWindow(sequence: number): boolean {
    return sequence > this.low && sequence <= this.low + this.limits.window;
  }

  slotAt(sequence: number): Slot {
    return this.slots.at(sequence);
  }

  /** Votes for other places are of no use, and a liar could fill memory with them. */
  isNear(sequence: number): boolean {
    const { low, limits } = this;
    return sequence >= low - WITNESS_HORIZON && sequence <= low + 4 * limits.window;
  }

  emit(effect: Effect): void {
    this.#effects.push(effect);
  }

  sendToOthers(message: Message): void {
    for (let to = 1; to <= this.members; to += 1) {
      if (to !== this.self) this.emit({ type: 'send', to, message });
    }
  }

  sendToListeners(message: Message): void {
    if (this.isListener) return;
    for (let to = this.members + 1; to <= this.hosts; to += 1)
      this.emit({ type: 'send', to, message });
  }

  setTimer(id: TimerId, delayUs: number): void {
    this.emit({ type: 'setTimer', id, atUs: this.nowUs + delayUs });
  }

  /** Written at the end of the step, in this order. */
  persist(record: PbftRecord): void {
    this.#records.push(record);
  }

  /** Everything that is on the disk goes; these take its place. */
  replaceRecords(records: readonly PbftRecord[]): void {
    this.#records = [...records];
    this.#replaces = true;
  }

  /** A statement made now depends on every write up to the end of this step. */
  get tokenOfStep(): number {
    return this.#token + (this.#records.length > 0 ? 1 : 0);
  }

  begin(nowUs: number): void {
    assert(Number.isSafeInteger(nowUs) && nowUs >= this.nowUs, 'time goes on, in integers');
    this.nowUs = nowUs;
  }

  finish(): readonly Effect[] {
    const effects = this.#effects;
    this.#effects = [];
    if (this.#records.length === 0) return effects;
    const records = this.#records;
    const replaces = this.#replaces;
    this.#records = [];
    this.#replaces = false;
    this.#token += 1;
    return [{ type: 'persist', token: this.#token, records, replaces }, ...effects];
  }

  halt(reason: string): readonly Effect[] {
    this.halted = reason;
    this.#effects = [];
    this.#records = [];
    return [{ type: 'halted', reason }];
  }
}
