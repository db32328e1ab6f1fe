/**
 * Detects a rolled-back disk after a restart. The replica asks the others for the latest statement
 * that it signed, and does not participate until a quorum has replied. A statement that its disk
 * has no record of proves a rollback. A faulty peer cannot halt a replica this way, because the
 * proof carries the replica's own signature.
 */

import { signatureCheckOf } from '../certificate.ts';
import type { PbftState } from '../state.ts';
import { decodeStatement } from '../statement.ts';
import type { MemberId, SignedStatement, StatementBody } from '../types.ts';
import { sendViewStatus } from './catch-up.ts';
import { resendStatements } from './restore.ts';

export function sendLastStatement(state: PbftState, to: MemberId): void {
  state.emit({
    type: 'send',
    to,
    message: { type: 'reminder', word: state.lastStatements.of(to) },
  });
}

export function onLastStatementReply(
  state: PbftState,
  from: MemberId,
  signed: SignedStatement | null,
): void {
  if (!state.isCheckingRollback || from > state.members) return;
  const statement = signed && decodeStatement(state.validationParameters.domain, signed.statement);
  const lostStatementText =
    statement?.member === state.self ? describeIfMissingFromDisk(state, statement.body) : null;
  if (signed === null || lostStatementText === null) return countRollbackCheckReply(state, from);
  state.verifier.verify(from, [signatureCheckOf(state.self, signed)], (forged) => {
    if (forged.length > 0) return;
    state.haltReason = `it signed ${lostStatementText}, which its disk has no record of`;
    state.emit({ type: 'forgot', what: lostStatementText, reporter: from });
  });
}

function countRollbackCheckReply(state: PbftState, from: MemberId): void {
  if (state.rollbackCheckRepliers.add(from).size + 1 < state.quorum) return;
  state.isCheckingRollback = false;
  resendStatements(state);
  sendViewStatus(state);
}

/**
 * Checks a message that this replica signed before it restarted. Returns a description of it if the
 * disk has no record of it, which proves that the disk was rolled back. Otherwise null.
 */
function describeIfMissingFromDisk(state: PbftState, body: StatementBody): string | null {
  if (body.type === 'viewChange')
    return body.view > state.view ? `a change to view ${body.view}` : null;
  if (!('vote' in body) || body.type === 'checkpoint') return null;
  const { view, sequence } = body.vote;
  const slot = state.slots.find(sequence);
  const record = body.type === 'commit' ? slot?.prepared : slot?.accepted;
  const isOnDisk =
    view <= state.view && (sequence <= state.lowWatermark || view <= (record?.vote.view ?? 0));
  return isOnDisk ? null : `a vote for batch ${sequence} in view ${view}`;
}
