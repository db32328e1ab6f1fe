/**
 * Broadcasts a peer's vote if it conflicts with the proposal that this replica accepted. If that
 * peer sent a different vote to another replica, that replica can then prove it faulty.
 */

import type { Slot } from '../slots.ts';
import type { PbftState } from '../state.ts';
import { voteStatement } from '../statement.ts';
import type { Body, Signed } from '../types.ts';
import { isContradiction } from './evidence.ts';

export function shareIfStrange(state: PbftState, body: Body, signed: Signed): void {
  if (body.type !== 'prepare' && body.type !== 'commit') return;
  const accepted = state.slots.find(body.vote.sequence)?.accepted ?? null;
  if (accepted !== null && isContradiction(accepted.vote, body.vote)) share(state, signed);
}

/**
 * After this replica accepts a proposal, broadcasts the peers' earlier votes that contradict it.
 * Another replica may hold a different vote from the same peer, and can then prove that peer
 * faulty.
 */
export function shareStrangeVotes(state: PbftState, { accepted, prepares, commits }: Slot): void {
  if (accepted === null) return;
  for (const [type, votes] of [['prepare', prepares] as const, ['commit', commits] as const]) {
    for (const [member, { vote, signature }] of votes) {
      if (member === state.self || !isContradiction(accepted.vote, vote)) continue;
      const statement = voteStatement(state.rules.domain, member, type, vote);
      share(state, { statement, signature });
    }
  }
}

function share(state: PbftState, signed: Signed): void {
  state.sendToOthers({ type: 'said', signed, batch: null, proposalSignature: null });
}
