/**
 * Remembers each replica's recent signed statements, to detect equivocation. A replica is convicted
 * as soon as the second of two conflicting statements arrives, whoever forwarded it.
 */

import { primaryOf } from '../primary.ts';
import { encodeVoteStatement } from '../statement.ts';
import type {
  MemberId,
  SignedStatement,
  SigningDomain,
  StatementBody,
  ViewChange,
  Vote,
  VoteType,
} from '../types.ts';
import { isCommitOmitted, isContradiction } from './evidence.ts';

/**
 * The most votes remembered per replica and sequence number, so that a faulty replica cannot
 * exhaust memory by voting in made-up views.
 */
const VOTES_PER_MEMBER_SLOT_MAX = 96;
/** A pseudo replica id for unverified proposals that are attributed to the primary. */
const UNVERIFIED_PRIMARY_PSEUDO_ID = 0;

interface StoredVote {
  readonly type: VoteType;
  readonly vote: Vote;
  readonly signature: Uint8Array;
}

export class EquivocationDetector {
  readonly #domain: SigningDomain;
  readonly #memberCount: number;
  /** How many sequence numbers below the latest stable checkpoint are remembered. */
  readonly #retainedSequenceCount: number;
  /** Votes by sequence number, then by member; the oldest first. */
  readonly #votesBySequence = new Map<number, StoredVote[][]>();
  readonly #lastViewChangeByMember = new Map<
    MemberId,
    { viewChange: ViewChange; signed: SignedStatement }
  >();

  constructor(domain: SigningDomain, members: number, retainedSequenceCount: number) {
    this.#domain = domain;
    this.#memberCount = members;
    this.#retainedSequenceCount = retainedSequenceCount;
  }

  /**
   * Records a signed message from `member`. Returns an earlier message of theirs that contradicts
   * it and so proves them faulty, or null.
   */
  record(member: MemberId, body: StatementBody, signed: SignedStatement): SignedStatement | null {
    if (body.type === 'viewChange') {
      this.#lastViewChangeByMember.set(member, { viewChange: body, signed });
      return this.#findOmittedCommit(member, body);
    }
    if (!('vote' in body)) return null;
    const { vote, type } = body;
    const conflictingVote = this.#storeAndFindConflict(member, {
      type,
      vote,
      signature: signed.signature,
    });
    if (conflictingVote !== null) return this.#toSigned(member, conflictingVote);
    const lastViewChange = this.#lastViewChangeByMember.get(member);
    const wasCommitOmitted =
      type === 'commit' && lastViewChange && isCommitOmitted(vote, lastViewChange.viewChange);
    return wasCommitOmitted ? lastViewChange.signed : null;
  }

  /**
   * Returns an earlier proposal attributed to the primary that conflicts with this one, or null.
   * Neither signature is verified yet. The first proposal for each view and slot is kept.
   */
  findConflictingProposal(vote: Vote, { signature }: SignedStatement): SignedStatement | null {
    const conflictingVote = this.#storeAndFindConflict(UNVERIFIED_PRIMARY_PSEUDO_ID, {
      type: 'prePrepare',
      vote,
      signature,
    });
    return (
      conflictingVote && this.#toSigned(primaryOf(vote.view, this.#memberCount), conflictingVote)
    );
  }

  replaceUnverifiedProposal(vote: Vote, { signature }: SignedStatement): void {
    const proposals = this.#votesOf(UNVERIFIED_PRIMARY_PSEUDO_ID, vote.sequence);
    const at = proposals.findIndex((stored) => stored.vote.view === vote.view);
    if (at >= 0) proposals[at] = { type: 'prePrepare', vote, signature };
  }

  forget(stable: number): void {
    for (const sequence of this.#votesBySequence.keys()) {
      if (sequence < stable - this.#retainedSequenceCount) this.#votesBySequence.delete(sequence);
    }
  }

  /**
   * Stores the first vote of each type per view. Returns a stored vote that conflicts with `newVote`,
   * preferring one of the same type.
   */
  #storeAndFindConflict(member: MemberId, newVote: StoredVote): StoredVote | null {
    const votes = this.#votesOf(member, newVote.vote.sequence);
    const first = votes.find(
      ({ type, vote }) => type === newVote.type && vote.view === newVote.vote.view,
    );
    if (first !== undefined) return isContradiction(first.vote, newVote.vote) ? first : null;
    if (votes.push(newVote) > VOTES_PER_MEMBER_SLOT_MAX) votes.shift();
    return votes.find(({ vote }) => isContradiction(vote, newVote.vote)) ?? null;
  }

  #votesOf(member: MemberId, sequence: number): StoredVote[] {
    const votesByMember = this.#votesBySequence.get(sequence) ?? [];
    if (votesByMember.length === 0) this.#votesBySequence.set(sequence, votesByMember);
    votesByMember[member] ??= [];
    return votesByMember[member];
  }

  #findOmittedCommit(member: MemberId, viewChange: ViewChange): SignedStatement | null {
    const lowWatermark = viewChange.stable?.vote.sequence ?? 0;
    for (const sequence of this.#votesBySequence.keys()) {
      if (sequence <= lowWatermark) continue;
      const commit = this.#votesOf(member, sequence).find(
        ({ type, vote }) => type === 'commit' && isCommitOmitted(vote, viewChange),
      );
      if (commit !== undefined) return this.#toSigned(member, commit);
    }
    return null;
  }

  #toSigned(member: MemberId, { type, vote, signature }: StoredVote): SignedStatement {
    return { statement: encodeVoteStatement(this.#domain, member, type, vote), signature };
  }
}
