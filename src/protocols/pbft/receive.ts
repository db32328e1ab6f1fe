/**
 * Handles incoming messages: decodes them, verifies signatures, checks for equivocation, and
 * dispatches.
 */

import { isEqual } from '../../util/equal-bytes.ts';
import { decodeBatch } from './batch.ts';
import {
  certificateChecks,
  checkOf,
  hasQuorum,
  innerChecks,
  isSound,
  isStable,
} from './certificate.ts';
import { accuse, suspectProposal } from './evidence/accusation.ts';
import { shareIfStrange } from './evidence/strange-votes.ts';
import { retryEarly } from './ordering.ts';
import { answerFetch, missingBatches, takeViewStatus } from './recovery/catch-up.ts';
import { adoptStable, dropBatches, rootOf } from './recovery/checkpoint.ts';
import { remind, takeReminder } from './recovery/recollection.ts';
import { beginTransfer, takeChunk } from './recovery/transfer.ts';
import type { PbftState } from './state.ts';
import { decodeStatement } from './statement.ts';
import { take } from './take.ts';
import type { Body, Digest, MemberId, Message, Said, Signed } from './types.ts';

type Of<T extends Message['type']> = Extract<Message, { readonly type: T }>;

export function receive(state: PbftState, from: MemberId, message: Message): void {
  if (message.type === 'reminder') return takeReminder(state, from, message.word);
  if (message.type === 'recollect') return remind(state, from);
  // After a restart, ignore all other messages until peers have confirmed that our disk was not
  // rolled back. Catching up first would hide the records that a rollback had lost.
  if (state.isRecollecting) return;
  switch (message.type) {
    case 'said':
      return state.isListener ? undefined : hear(state, from, message);
    case 'status':
      return takeViewStatus(state, from, message);
    case 'committed':
      return takeCommitted(state, from, message);
    case 'stable':
      return takeStable(state, from, message);
    case 'fetch':
      return answerFetch(state, from, message.what, message.digest);
    case 'chunk':
      return takeChunk(state, message.bytes);
    case 'batch': {
      const digest = state.digest(message.bytes);
      if (!missingBatches(state).includes(digest)) return;
      return takeBatch(state, from, digest, message.bytes, () => retryEarly(state));
    }
  }
}

function hear(state: PbftState, from: MemberId, said: Said): void {
  const { rules } = state;
  const { signed, batch } = said;
  const statement = decodeStatement(rules.domain, signed.statement);
  if (statement === null || statement.member > state.hosts) return;
  // Ignore our own statements, which come back when other replicas forward them.
  if (statement.member === state.self) return;
  const { member, body } = statement;
  if (member > rules.members && body.type !== 'request') return;
  // Drop a request that fits in no batch. No primary could propose it, so waiting for it would
  // cause endless view changes.
  if (body.type === 'request' && signed.statement.length > state.limits.batchBytes) return;
  if (isNeedless(state, member, body, signed)) return;
  const sound = isSound(member, body, rules);
  const inner = sound ? innerChecks(body, rules) : [];
  const outer = checkOf(member, signed);
  state.gate.ask(from, [outer, ...inner], (forged) => {
    // If the message's own signature is invalid, anyone could have made it up, so accuse nobody.
    if (forged.includes(outer)) return;
    if (!sound || forged.length > 0) return accuse(state, [signed], forged);
    state.lastStatements.heard(member, body, signed);
    const contradicted = state.witness.heard(member, body, signed);
    if (contradicted !== null) accuse(state, [contradicted, signed]);
    suspectProposal(state, from, body, said);
    if (from === member) shareIfStrange(state, body, signed);
    if (batch === null || body.type !== 'prePrepare') return take(state, member, body, said);
    if (state.digest(batch) !== body.vote.digest) return;
    takeBatch(state, from, body.vote.digest, batch, () => take(state, member, body, said));
  });
}

/**
 * Filters duplicates and out-of-range votes before the costly signature check. Replicas retransmit
 * until they see progress.
 */
function isNeedless(
  state: PbftState,
  member: MemberId,
  body: Body,
  { statement }: Signed,
): boolean {
  switch (body.type) {
    case 'request':
      return state.machine.isServed(member, body);
    case 'viewChange':
    case 'newView': {
      const known = body.type === 'newView' ? state.newView : state.viewChanges.get(member)?.signed;
      return known ? isEqual(known.statement, statement) : false;
    }
    default:
      return !state.isNear(body.vote.sequence);
  }
}

/** Stores a batch only if every request in it has a valid signature. */
function takeBatch(
  state: PbftState,
  from: MemberId,
  digest: Digest,
  bytes: Uint8Array,
  then: () => void,
): void {
  if (state.batches.has(digest)) return then();
  const requests = decodeBatch(state.rules.domain, bytes);
  // The limit `batchBytes` does not count the requests' signatures, so allow 50% more for those.
  if (requests === null || bytes.length > 1.5 * state.limits.batchBytes) return;
  const checks = requests.map(({ member, signed }) => checkOf(member, signed));
  state.gate.ask(from, checks, (forged) => {
    if (forged.length > 0) return;
    state.batches.set(digest, bytes);
    then();
    // Unused batches are normally dropped at a checkpoint. Drop them here too, or a faulty primary
    // that keeps proposing without reaching a checkpoint could exhaust memory.
    if (state.batches.size > 2 * state.limits.window) dropBatches(state);
  });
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
  state.gate.ask(from, checks, (forged) => {
    if (forged.length > 0 || !state.isInWindow(sequence)) return;
    // No need to verify the batch's requests: the quorum that committed it has done so.
    state.batches.set(digest, batch);
    state.slotAt(sequence).committed ??= certificate;
  });
}

function takeStable(state: PbftState, from: MemberId, { certificate, chunks }: Of<'stable'>): void {
  const { sequence, digest } = certificate.vote;
  if (sequence <= state.low || !isStable(certificate, state.rules)) return;
  if (rootOf(state.digest, chunks) !== digest) return;
  const checks = certificateChecks(state.rules, certificate, 'checkpoint');
  state.gate.ask(from, checks, (forged) => {
    if (forged.length > 0 || adoptStable(state, certificate)) return;
    beginTransfer(state, from, certificate, chunks);
  });
}
