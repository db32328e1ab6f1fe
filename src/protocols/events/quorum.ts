/**
 * Decides whether this host's time without a leader was the whole cluster's, and reports it once the
 * quorum is back. It was if it ended with an election in which this host took part: a host that was
 * cut off alone finds a leader that the others have elected without it.
 */

import type { EventNote } from '../../ports/events.ts';
import { type HostJournal, type Outage, SIGN_OF_LIFE_INTERVAL_MS } from './journal.ts';
import type { Moment } from './moment.ts';

export interface QuorumFacts {
  readonly leader: 'self' | 'other' | null;
  readonly term: number;
  /** This host has voted in `term`. */
  readonly hasVoted: boolean;
  /** The others have recorded that this host was away, so they had a quorum. */
  readonly isListedAsDown: boolean;
  /** The id of the history's latest lost quorum, or 0. */
  readonly lastLossId: () => number;
}

/** The best witness reports first, and the others only if it has not: the leader, and then a voter. */
const VOTER_DELAY_US = 2_000_000;
/** Last comes a leader that was itself down when the quorum was lost. */
const ABSENTEE_DELAY_US = 4_000_000;

interface Report {
  readonly note: EventNote;
  readonly dueUs: number;
  readonly lastLossId: number;
}

export class QuorumWatch {
  readonly #lengthMinMs: number;
  /** Null until this host has had a quorum. */
  #lastQuorum: Outage | null;
  /** No agent ran here when this host's time without a leader began. */
  #wasAbsent: boolean;
  #hasLeader = false;
  #report: Report | null = null;

  /** Less than `lengthMinMs` without a leader is an ordinary election. */
  constructor(previous: HostJournal | null, lengthMinMs: number, now: Moment) {
    this.#lengthMinMs = lengthMinMs;
    this.#wasAbsent = previous?.outage === null;
    this.#lastQuorum =
      previous && (previous.outage ?? { beganAtMs: latestEndOf(previous, now), term: 0 });
  }

  /** The time without a leader that this host has seen begin, if it lasts. */
  get outage(): Outage | null {
    return this.#hasLeader || this.#wasAbsent ? null : this.#lastQuorum;
  }

  step(facts: QuorumFacts, now: Moment): readonly EventNote[] {
    const hadLeader = this.#hasLeader;
    this.#hasLeader = facts.leader !== null;
    if (this.#hasLeader) {
      if (!hadLeader) this.#report = this.#reportOfOutage(facts, now) ?? this.#report;
      this.#lastQuorum = { beganAtMs: now.atMs, term: facts.term };
      this.#wasAbsent = false;
    }
    const report = this.#report;
    if (report === null) return [];
    const isVoid = facts.isListedAsDown || facts.lastLossId() !== report.lastLossId;
    if (!isVoid && now.nowUs < report.dueUs) return [];
    this.#report = null;
    return isVoid ? [] : [report.note];
  }

  #reportOfOutage(facts: QuorumFacts, { nowUs, atMs }: Moment): Report | null {
    if (this.#lastQuorum === null) return null;
    const { beganAtMs, term } = this.#lastQuorum;
    if (atMs - beganAtMs < this.#lengthMinMs) return null;
    const report = (delayUs: number): Report => ({
      note: { kind: 'quorumLoss', atMs, beganAtMs },
      dueUs: nowUs + delayUs,
      lastLossId: facts.lastLossId(),
    });
    // Only a host with every committed entry is elected, so it has missed nothing while it was down.
    if (facts.leader === 'self') return report(this.#wasAbsent ? ABSENTEE_DELAY_US : 0);
    const hasElected = facts.hasVoted && facts.term !== term;
    return hasElected && !this.#wasAbsent ? report(VOTER_DELAY_US) : null;
  }
}

/** An agent that ended without notice may have lived until its next sign of life was due. */
function latestEndOf({ aliveAtMs, departure }: HostJournal, now: Moment): number {
  return Math.min(now.atMs, aliveAtMs + (departure === 'none' ? SIGN_OF_LIFE_INTERVAL_MS : 0));
}
