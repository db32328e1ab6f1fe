/**
 * Pending reads. A read waits for the leader's first commit in its term, for a heartbeat round that
 * confirms leadership, for the leader's reply to a follower, or for the state machine to catch up.
 * The caller bounds the queue by checking `count`.
 */
import type { LogIndex, ReplicaId } from '../data.ts';
import type { ReadGuarantee } from '../types.ts';

export interface WaitingRead {
  readonly requestId: number;
  /** Null for a local read. Otherwise the follower that asked, and its incarnation at the time. */
  readonly from: { readonly id: ReplicaId; readonly incarnation: number } | null;
}

export interface ReadAwaitingQuorum extends WaitingRead {
  readonly round: number;
  readonly index: LogIndex;
}

export interface ReadAwaitingApply {
  readonly requestId: number;
  readonly index: LogIndex;
  readonly guarantee: ReadGuarantee['kind'];
}

export class ReadQueue {
  /** A random id that changes on restart, so that replies to reads from before it are ignored. */
  readonly incarnation: number;
  /** The latest heartbeat round of this term. The map holds the start times of recent rounds. */
  round = 0;
  readonly #startUsByRound: Map<number, number> = new Map();
  /** Leader: reads that wait for the term's first commit or for the current round to finish. */
  awaitingRound: WaitingRead[] = [];
  /** Leader: reads that wait for a quorum to acknowledge their round, in round order. */
  awaitingQuorum: ReadAwaitingQuorum[] = [];
  /** Follower: the deadlines of reads that were forwarded to the leader, by request id. */
  readonly forwardedReadDeadlinesUs: Map<number, number> = new Map();
  /** Reads that have their read index and wait for the state machine to apply it. */
  awaitingApply: ReadAwaitingApply[] = [];

  constructor(incarnation: number) {
    this.incarnation = incarnation;
  }

  get count(): number {
    const leaderReadCount = this.awaitingRound.length + this.awaitingQuorum.length;
    return leaderReadCount + this.forwardedReadDeadlinesUs.size + this.awaitingApply.length;
  }

  beginRound(nowUs: number): number {
    this.round += 1;
    this.#startUsByRound.set(this.round, nowUs);
    this.#startUsByRound.delete(this.round - ROUND_START_TIMES_KEPT);
    return this.round;
  }

  /** When a heartbeat round began. Null if it is so old that it is no longer remembered. */
  roundStartUs(round: number): number | null {
    return this.#startUsByRound.get(round) ?? null;
  }

  /** Round numbers restart in each term. */
  resetForNewTerm(): void {
    this.round = 0;
    this.#startUsByRound.clear();
  }
}

/**
 * How many heartbeat rounds' start times are kept. A read lease from an older round has expired.
 */
const ROUND_START_TIMES_KEPT = 1024;
