/**
 * Remembers each replica's recent signed statements, to detect equivocation. A replica is convicted
 * as soon as the second of two conflicting statements arrives, whoever forwarded it.
 */

import { primaryOf } from '../primary.ts';
import { voteStatement } from '../statement.ts';
import type { Body, Domain, MemberId, Signed, ViewChange, Vote, VoteType } from '../types.ts';
import { isCommitOmitted, isContradiction } from './evidence.ts';

/**
 * The most votes remembered per replica and sequence number, so that a faulty replica cannot
 * exhaust memory by voting in made-up views.
 */
const VOTES_MAX = 96;
/** A pseudo replica id for unverified proposals that are attributed to the primary. */
const UNVERIFIED_PRIMARY_ID = 0;

interface StoredVote {
  readonly type: VoteType;
  readonly vote: Vote;
  readonly signature: Uint8Array;
}

export class EquivocationDetector {
  readonly #domain: Domain;
  readonly #members: number;
  /** How many sequence numbers below the latest stable checkpoint are remembered. */
  readonly #horizon: number;
  /** Votes by sequence number, then by member; the oldest first. */
  readonly #votes = new Map<number, StoredVote[][]>();
  readonly #viewChanges = new Map<MemberId, { viewChange: ViewChange; signed: Signed }>();

  constructor(domain: Domain, members: number, horizon: number) {
    this.#domain = domain;
    this.#members = members;
    this.#horizon = horizon;
  }

  /**
   * Records a signed message from `member`. Returns an earlier message of theirs that contradicts
   * it and so proves them faulty, or null.
   */
  record(member: MemberId, body: Body, signed: Signed): Signed | null {
    if (body.type === 'viewChange') {
      this.#viewChanges.set(member, { viewChange: body, signed });
      return this.#findOmittedCommit(member, body);
    }
    if (!('vote' in body)) return null;
    const { vote, type } = body;
    const other = this.#storeAndFindConflict(member, { type, vote, signature: signed.signature });
    if (other !== null) return this.#toSigned(member, other);
    const later = this.#viewChanges.get(member);
    const isBroken = type === 'commit' && later && isCommitOmitted(vote, later.viewChange);
    return isBroken ? later.signed : null;
  }

  /**
   * Returns an earlier proposal attributed to the primary that conflicts with this one, or null.
   * Neither signature is verified yet. The first proposal for each view and slot is kept.
   */
  findConflictingProposal(vote: Vote, { signature }: Signed): Signed | null {
    const other = this.#storeAndFindConflict(UNVERIFIED_PRIMARY_ID, {
      type: 'prePrepare',
      vote,
      signature,
    });
    return other && this.#toSigned(primaryOf(vote.view, this.#members), other);
  }

  replaceProposal(vote: Vote, { signature }: Signed): void {
    const claims = this.#votesOf(UNVERIFIED_PRIMARY_ID, vote.sequence);
    const at = claims.findIndex((stored) => stored.vote.view === vote.view);
    if (at >= 0) claims[at] = { type: 'prePrepare', vote, signature };
  }

  forget(stable: number): void {
    for (const sequence of this.#votes.keys()) {
      if (sequence < stable - this.#horizon) this.#votes.delete(sequence);
    }
  }

  /**
   * Stores the first vote of each type per view. Returns a stored vote that conflicts with `given`,
   * preferring one of the same type.
   */
  #storeAndFindConflict(member: MemberId, given: StoredVote): StoredVote | null {
    const votes = this.#votesOf(member, given.vote.sequence);
    const first = votes.find(
      ({ type, vote }) => type === given.type && vote.view === given.vote.view,
    );
    if (first !== undefined) return isContradiction(first.vote, given.vote) ? first : null;
    if (votes.push(given) > VOTES_MAX) votes.shift();
    return votes.find(({ vote }) => isContradiction(vote, given.vote)) ?? null;
  }

  #votesOf(member: MemberId, sequence: number): StoredVote[] {
    const place = this.#votes.get(sequence) ?? [];
    if (place.length === 0) this.#votes.set(sequence, place);
    place[member] ??= [];
    return place[member];
  }

  #findOmittedCommit(member: MemberId, viewChange: ViewChange): Signed | null {
    const low = viewChange.stable?.vote.sequence ?? 0;
    for (const sequence of this.#votes.keys()) {
      if (sequence <= low) continue;
      const commit = this.#votesOf(member, sequence).find(
        ({ type, vote }) => type === 'commit' && isCommitOmitted(vote, viewChange),
      );
      if (commit !== undefined) return this.#toSigned(member, commit);
    }
    return null;
  }

  #toSigned(member: MemberId, { type, vote, signature }: StoredVote): Signed {
    return { statement: voteStatement(this.#domain, member, type, vote), signature };
  }
}
