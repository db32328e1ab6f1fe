/** What comes from others: read, checked against its signatures, looked at by the witness, then taken. */

import type { SignatureCheck } from '../../ports/signatures.ts';
import { accuse, suspectProposal } from './accusation.ts';
import { type BatchedRequest, decodeBatch } from './batch.ts';
import { answerFetch, missingBatches, takeStanding } from './catch-up.ts';
import { certificateChecks, hasQuorum, innerChecks, isSound, isStable } from './certificate.ts';
import { adoptStable, rootOf } from './checkpoint.ts';
import { retryEarly } from './ordering.ts';
import type { PbftState } from './state.ts';
import { decodeStatement } from './statement.ts';
import { shareIfStrange } from './strange-votes.ts';
import { take } from './take.ts';
import { beginTransfer, takeChunk } from './transfer.ts';
import type { MemberId, Message, Said } from './types.ts';

type Of<T extends Message['type']> = Extract<Message, { readonly type: T }>;

export function receive(state: PbftState, from: MemberId, message: Message): void {
  switch (message.type) {
    case 'said':
      return state.isListener ? undefined : hear(state, from, message);
    case 'status':
      return takeStanding(state, from, message);
    case 'committed':
      return takeCommitted(state, from, message);
    case 'stable':
      return takeStable(state, from, message);
    case 'fetch':
      return answerFetch(state, from, message.what, message.digest);
    case 'chunk':
      return takeChunk(state, message.bytes);
    case 'batch':
      if (!missingBatches(state).includes(state.digest(message.bytes))) return;
      return takeBatch(state, from, message.bytes, () => retryEarly(state));
  }
}

function hear(state: PbftState, from: MemberId, said: Said): void {
  const { rules } = state;
  const { signed, batch } = said;
  const statement = decodeStatement(rules.domain, signed.statement);
  if (statement === null || statement.member > state.hosts) return;
  // Own words come back in what others forward.
  if (statement.member === state.self) return;
  const { member, body } = statement;
  if (member > rules.members && body.type !== 'request') return;
  // A request that no batch holds would cost every primary its view.
  if (body.type === 'request' && signed.statement.length > state.limits.batchBytes) return;
  if ('vote' in body && !state.isNear(body.vote.sequence)) return;
  const sound = isSound(member, body, rules);
  const inner = sound ? innerChecks(body, rules) : [];
  state.gate.ask(from, [{ member, ...signed }, ...inner], ([isSigned, ...others]) => {
    // Whoever sent it knows that it is no word of that member.
    if (!isSigned) return;
    if (!sound || others.includes(false)) return accuse(state, [signed]);
    const contradicted = state.witness.heard(member, body, signed);
    if (contradicted !== null) accuse(state, [contradicted, signed]);
    suspectProposal(state, from, body, said);
    if (from === member) shareIfStrange(state, body, signed);
    if (batch === null || body.type !== 'prePrepare') return take(state, member, body, said);
    if (state.digest(batch) !== body.vote.digest) return;
    takeBatch(state, from, batch, () => take(state, member, body, said));
  });
}

/** Kept only when every request in it was signed by its host. */
function takeBatch(state: PbftState, from: MemberId, bytes: Uint8Array, then: () => void): void {
  const digest = state.digest(bytes);
  if (state.batches.has(digest)) return then();
  const requests = decodeBatch(state.rules.domain, bytes);
  // The limit counts statements; the other half is for their signatures.
  if (requests === null || bytes.length > 1.5 * state.limits.batchBytes) return;
  state.gate.ask(from, requests.map(checkOf), (valid) => {
    if (valid.includes(false)) return;
    state.batches.set(digest, bytes);
    then();
  });
}

function checkOf({ member, signed }: BatchedRequest): SignatureCheck {
  return { member, ...signed };
}

function takeCommitted(
  state: PbftState,
  from: MemberId,
  { certificate, batch }: Of<'committed'>,
): void {
  const { sequence, digest, view } = certificate.vote;
  const isWanted = sequence > state.executed && state.isInWindow(sequence) && view > 0;
  if (!isWanted || !hasQuorum(certificate, state.members) || state.digest(batch) !== digest) return;
  const checks = certificateChecks(state.rules, certificate, 'commit');
  state.gate.ask(from, checks, (valid) => {
    if (valid.includes(false) || !state.isInWindow(sequence)) return;
    // A quorum has looked at its requests.
    state.batches.set(digest, batch);
    state.slotAt(sequence).committed ??= certificate;
  });
}

function takeStable(state: PbftState, from: MemberId, { certificate, chunks }: Of<'stable'>): void {
  const { sequence, digest } = certificate.vote;
  if (sequence <= state.low || !isStable(certificate, state.rules)) return;
  if (rootOf(state.digest, chunks) !== digest) return;
  const checks = certificateChecks(state.rules, certificate, 'checkpoint');
  state.gate.ask(from, checks, (valid) => {
    if (valid.includes(false) || adoptStable(state, certificate)) return;
    beginTransfer(state, from, certificate, chunks);
  });
}
