/**
 * Tracks the cluster's current era (a period with one log under one consensus engine) and the
 * votes, called consents, for a proposal to start the next era. Under Raft one vote passes
 * a proposal; under PBFT it takes a quorum. The deciding vote is the last entry of its era: nothing
 * changes the state after it, so all hosts start the next era from identical bytes.
 */

import type {
  EngineName,
  Era,
  EraCommand,
  EraProposal,
  EraProposalConsent,
  OwnershipRefusal,
} from '../../ports/ownership/types.ts';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import { PBFT_MEMBERS_MIN, pbftQuorumOf } from '../consensus/quorum.ts';
import { type ByteReader, ByteWriter } from './bytes.ts';
import { readConsent, readEra, writeConsent, writeEra, writeProposal } from './era-codec.ts';
import type { HostTable } from './hosts.ts';

/** The votes for one proposal to change the consensus engine or its voters, oldest first. */
export type ProposalVotes = [EraProposalConsent, ...EraProposalConsent[]];

/**
 * Applies a proposed membership change to a list of host names, and returns the new list, sorted.
 */
export function applyMembershipChange(
  names: readonly string[],
  { adds, removes }: Pick<EraProposal, 'adds' | 'removes'>,
): readonly string[] {
  const all = new Set(adds === null ? names : [...names, adds]);
  return [...all].filter((host) => host !== removes?.host).sort();
}

export class EraVoting {
  readonly #initialEra: Era;
  readonly #hosts: HostTable;
  #era: Era;
  #consents: readonly EraProposalConsent[] = [];
  /** The votes in `#consents`, grouped by the proposal that they support. */
  #votesByProposal: readonly ProposalVotes[] = [];
  #decidingVote: EraProposalConsent | null = null;

  constructor(engine: EngineName, hosts: HostTable) {
    this.#initialEra = {
      number: 1,
      engine,
      sinceMs: 0,
      why: 'the group was founded so',
      voterKeys: [],
    };
    this.#era = this.#initialEra;
    this.#hosts = hosts;
  }

  get era(): Era {
    return this.#era;
  }

  /**
   * The proposal to change the consensus engine or its voters that has won enough votes, which ends
   * the current log. Null until one has.
   */
  get passedProposal(): EraProposal | null {
    return this.#decidingVote?.proposal ?? null;
  }

  get votesByProposal(): readonly ProposalVotes[] {
    return this.#votesByProposal;
  }

  get votesNeeded(): number {
    return this.#era.engine === 'raft' ? 1 : pbftQuorumOf(this.#hosts.voters().length);
  }

  /**
   * True if the cluster is still on its first log and nobody has voted to replace it. Snapshots can
   * then omit this state.
   */
  get isInInitialState(): boolean {
    return this.#era.number === 1 && this.#consents.length === 0;
  }

  /**
   * Records or withdraws a host's vote to change the consensus engine or its voters. Returns a
   * refusal code, or null. A command from another era (period of one log) is ignored.
   */
  apply(command: EraCommand, isHostInUse: (host: string) => boolean): OwnershipRefusal | null {
    if (command.era !== this.#era.number) return null;
    const consents = this.#consents.filter(({ host }) => host !== command.host);
    if (command.type === 'consent') {
      const refusal = this.#refusal(command, isHostInUse);
      if (refusal !== null) return refusal;
      consents.push(command);
    }
    this.#tallyVotes(consents);
    return null;
  }

  /**
   * Applies the change of consensus engine or voters that won the vote, giving the initial state of
   * the new log (era). Does nothing if no proposal has won.
   */
  beginNextEra(): void {
    if (this.#decidingVote === null) return;
    const { proposal, atMs: sinceMs, why } = this.#decidingVote;
    const { engine, voterKeys } = proposal;
    this.#hosts.applyVoterChange(proposal);
    this.#era = { number: this.#era.number + 1, engine, sinceMs, why, voterKeys };
    this.#tallyVotes([]);
  }

  /** For a forced recovery: begins the next era under Raft, without a vote. */
  forceNextEra(sinceMs: number, why: string): void {
    this.#era = { number: this.#era.number + 1, engine: 'raft', sinceMs, why, voterKeys: [] };
    this.#tallyVotes([]);
  }

  #refusal(
    { host, proposal }: EraProposalConsent,
    isHostInUse: (host: string) => boolean,
  ): OwnershipRefusal | null {
    const { engine, adds, removes, voterKeys } = proposal;
    const hosts = this.#hosts.list();
    const voters = this.#hosts.voters();
    if (this.#era.engine === 'pbft' && !voters.includes(host)) return 'otherSeat';
    if (hosts.some(({ role }) => role === 'learner')) return 'otherSeat';
    if (removes?.isFenced === false && isHostInUse(removes.host)) return 'hostInUse';
    // A proposal must change either the consensus engine or PBFT's membership, not both. Raft needs
    // no such proposal, because it changes membership within its log.
    const changesVoters = adds !== null || removes !== null;
    if (changesVoters !== (engine === this.#era.engine)) return 'unfitMotion';
    if (engine === 'raft') return changesVoters || voterKeys.length > 0 ? 'unfitMotion' : null;
    const names = applyMembershipChange(
      hosts.map((each) => each.host),
      proposal,
    );
    const hasKeyForEachHost =
      names.length === voterKeys.length &&
      voterKeys.every(({ nodeId }, at) => nodeId === names[at]);
    return hasKeyForEachHost && applyMembershipChange(voters, proposal).length >= PBFT_MEMBERS_MIN
      ? null
      : 'unfitMotion';
  }

  #tallyVotes(consents: readonly EraProposalConsent[]): void {
    const votesByProposal: ProposalVotes[] = [];
    for (const consent of consents) {
      const proposalVotes = votesByProposal.find(([{ proposal }]) =>
        isSameProposal(proposal, consent.proposal),
      );
      if (proposalVotes === undefined) votesByProposal.push([consent]);
      else proposalVotes.push(consent);
    }
    this.#consents = consents;
    this.#votesByProposal = votesByProposal;
    this.#decidingVote =
      votesByProposal.find(({ length }) => length >= this.votesNeeded)?.at(-1) ?? null;
  }

  resetToInitialEra(): void {
    this.#era = this.#initialEra;
    this.#tallyVotes([]);
  }

  write(writer: ByteWriter): void {
    writeEra(writer, this.#era);
    writer.list(this.#consents, (consent) => writeConsent(writer, consent));
  }

  /**
   * Restores this state from a snapshot. The host table must be read first, because the number of
   * voters determines how many votes pass a proposal.
   */
  read(reader: ByteReader): void {
    this.#era = readEra(reader);
    this.#tallyVotes(reader.list(() => readConsent(reader)));
  }
}

function isSameProposal(a: EraProposal, b: EraProposal): boolean {
  const bytesOf = (proposal: EraProposal): Uint8Array =>
    writeProposal(new ByteWriter(), proposal).finish();
  return areBytesEqual(bytesOf(a), bytesOf(b));
}
