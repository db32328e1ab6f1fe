/**
 * Broadcasts a peer's vote if it conflicts with the proposal that this replica accepted. If that
 * peer sent a different vote to another replica, that replica can then prove it faulty.
 */

import type { Slot } from '../slots.ts';
import type { PbftState } from '../state.ts';
import { encodeVoteStatement } from '../statement.ts';
import type { SignedStatement, StatementBody } from '../types.ts';
import { isContradiction } from './evidence.ts';

export function broadcastIfConflicting(
  state: PbftState,
  body: StatementBody,
  signed: SignedStatement,
): void {
  if (body.type !== 'prepare' && body.type !== 'commit') return;
  const accepted = state.slots.find(body.vote.sequence)?.accepted ?? null;
  if (accepted !== null && isContradiction(accepted.vote, body.vote))
    broadcastSigned(state, signed);
}

/**
 * After this replica accepts a proposal, broadcasts the peers' earlier votes that contradict it.
 * Another replica may hold a different vote from the same peer, and can then prove that peer
 * faulty.
 */
export function broadcastConflictingVotes(
  state: PbftState,
  { accepted, prepares, commits }: Slot,
): void {
  if (accepted === null) return;
  for (const [type, votes] of [['prepare', prepares] as const, ['commit', commits] as const]) {
    for (const [member, { vote, signature }] of votes) {
      if (member === state.self || !isContradiction(accepted.vote, vote)) continue;
      const statement = encodeVoteStatement(state.validationParameters.domain, member, type, vote);
      broadcastSigned(state, { statement, signature });
    }
  }
}

function broadcastSigned(state: PbftState, signed: SignedStatement): void {
  state.sendToOthers({ type: 'statement', signed, batch: null, proposalSignature: null });
}
