/**
 * Handles incoming messages: decodes them, verifies signatures, checks for equivocation, and
 * dispatches.
 */

import { areBytesEqual } from '../../util/equal-bytes.ts';
import { decodeBatch } from './batch.ts';
import {
  certificateSignatureChecks,
  hasQuorum,
  isStableCheckpointCertificate,
  isValidStatement,
  nestedSignatureChecks,
  signatureCheckOf,
} from './certificate.ts';
import { dispatchStatement } from './dispatch.ts';
import { checkForConflictingProposal, reportIfProvenFaulty } from './evidence/accusation.ts';
import { broadcastIfConflicting } from './evidence/conflicting-votes.ts';
import { retryBufferedProposals } from './ordering.ts';
import { answerFetchRequest, missingBatchDigests, onViewStatus } from './recovery/catch-up.ts';
import {
  dropUnreferencedBatches,
  rootDigestOf,
  tryAdoptStableCheckpoint,
} from './recovery/checkpoint.ts';
import { onLastStatementReply, sendLastStatement } from './recovery/rollback-check.ts';
import { beginStateTransfer, onChunk } from './recovery/transfer.ts';
import type { PbftState } from './state.ts';
import { decodeStatement } from './statement.ts';
import type {
  Digest,
  MemberId,
  Message,
  SignedStatement,
  StatementBody,
  StatementMessage,
} from './types.ts';

type MessageOf<T extends Message['type']> = Extract<Message, { readonly type: T }>;

export function receive(state: PbftState, from: MemberId, message: Message): void {
  if (message.type === 'reminder') return onLastStatementReply(state, from, message.word);
  if (message.type === 'recollect') return sendLastStatement(state, from);
  // After a restart, ignore all other messages until peers have confirmed that our disk was not
  // rolled back. Catching up first would hide the records that a rollback had lost.
  if (state.isCheckingRollback) return;
  switch (message.type) {
    case 'statement':
      return state.isNonVoter ? undefined : receiveStatement(state, from, message);
    case 'status':
      return onViewStatus(state, from, message);
    case 'committed':
      return onCommitCertificate(state, from, message);
    case 'stable':
      return onStableCheckpoint(state, from, message);
    case 'fetch':
      return answerFetchRequest(state, from, message.what, message.digest);
    case 'chunk':
      return onChunk(state, message.bytes);
    case 'batch': {
      const digest = state.digest(message.bytes);
      if (!missingBatchDigests(state).includes(digest)) return;
      return onBatch(state, from, digest, message.bytes, () => retryBufferedProposals(state));
    }
  }
}

function receiveStatement(state: PbftState, from: MemberId, message: StatementMessage): void {
  const { validationParameters } = state;
  const { signed, batch } = message;
  const statement = decodeStatement(validationParameters.domain, signed.statement);
  if (statement === null || statement.member > state.voterAndNonVoterCount) return;
  // Ignore our own statements, which come back when other replicas forward them.
  if (statement.member === state.self) return;
  const { member, body } = statement;
  if (member > validationParameters.members && body.type !== 'request') return;
  // Drop a request that fits in no batch. No primary could propose it, so waiting for it would
  // cause endless view changes.
  if (body.type === 'request' && signed.statement.length > state.limits.batchBytes) return;
  if (isDuplicateOrOutOfRange(state, member, body, signed)) return;
  const isValid = isValidStatement(member, body, validationParameters);
  const nestedChecks = isValid ? nestedSignatureChecks(body, validationParameters) : [];
  const outerSignatureCheck = signatureCheckOf(member, signed);
  state.verifier.verify(from, [outerSignatureCheck, ...nestedChecks], (forged) => {
    // If the message's own signature is invalid, anyone could have made it up, so accuse nobody.
    if (forged.includes(outerSignatureCheck)) return;
    if (!isValid || forged.length > 0) return reportIfProvenFaulty(state, [signed], forged);
    state.lastStatements.record(member, body, signed);
    const conflictingStatement = state.equivocationDetector.record(member, body, signed);
    if (conflictingStatement !== null) reportIfProvenFaulty(state, [conflictingStatement, signed]);
    checkForConflictingProposal(state, from, body, message);
    if (from === member) broadcastIfConflicting(state, body, signed);
    if (batch === null || body.type !== 'prePrepare')
      return dispatchStatement(state, member, body, message);
    if (state.digest(batch) !== body.vote.digest) return;
    onBatch(state, from, body.vote.digest, batch, () =>
      dispatchStatement(state, member, body, message),
    );
  });
}

/**
 * Filters duplicates and out-of-range votes before the costly signature check. Replicas retransmit
 * until they see progress.
 */
function isDuplicateOrOutOfRange(
  state: PbftState,
  member: MemberId,
  body: StatementBody,
  { statement }: SignedStatement,
): boolean {
  switch (body.type) {
    case 'request':
      return state.machine.isExecuted(member, body);
    case 'viewChange':
    case 'newView': {
      const storedStatement =
        body.type === 'newView' ? state.newView : state.viewChanges.get(member)?.signed;
      return storedStatement ? areBytesEqual(storedStatement.statement, statement) : false;
    }
    default:
      return !state.isInVoteRetentionRange(body.vote.sequence);
  }
}

/** Stores a batch only if every request in it has a valid signature. */
function onBatch(
  state: PbftState,
  from: MemberId,
  digest: Digest,
  bytes: Uint8Array,
  onVerified: () => void,
): void {
  if (state.batches.has(digest)) return onVerified();
  const requests = decodeBatch(state.validationParameters.domain, bytes);
  // The limit `batchBytes` does not count the requests' signatures, so allow 50% more for those.
  if (requests === null || bytes.length > 1.5 * state.limits.batchBytes) return;
  const checks = requests.map(({ member, signed }) => signatureCheckOf(member, signed));
  state.verifier.verify(from, checks, (forged) => {
    if (forged.length > 0) return;
    state.batches.set(digest, bytes);
    onVerified();
    // Unused batches are normally dropped at a checkpoint. Drop them here too, or a faulty primary
    // that keeps proposing without reaching a checkpoint could exhaust memory.
    if (state.batches.size > 2 * state.limits.window) dropUnreferencedBatches(state);
  });
}

function onCommitCertificate(
  state: PbftState,
  from: MemberId,
  { certificate, batch }: MessageOf<'committed'>,
): void {
  const { sequence, digest, view } = certificate.vote;
  const isWanted = sequence > state.lastExecutedSequence && state.isInWindow(sequence) && view > 0;
  if (!isWanted || !hasQuorum(certificate, state.members) || state.digest(batch) !== digest) return;
  const checks = certificateSignatureChecks(state.validationParameters, certificate, 'commit');
  state.verifier.verify(from, checks, (forged) => {
    if (forged.length > 0 || !state.isInWindow(sequence)) return;
    // No need to verify the batch's requests: the quorum that committed it has done so.
    state.batches.set(digest, batch);
    state.slotAt(sequence).commitCertificate ??= certificate;
  });
}

function onStableCheckpoint(
  state: PbftState,
  from: MemberId,
  { certificate, chunks }: MessageOf<'stable'>,
): void {
  const { sequence, digest } = certificate.vote;
  if (
    sequence <= state.lowWatermark ||
    !isStableCheckpointCertificate(certificate, state.validationParameters)
  )
    return;
  if (rootDigestOf(state.digest, chunks) !== digest) return;
  const checks = certificateSignatureChecks(state.validationParameters, certificate, 'checkpoint');
  state.verifier.verify(from, checks, (forged) => {
    if (forged.length > 0 || tryAdoptStableCheckpoint(state, certificate)) return;
    beginStateTransfer(state, from, certificate, chunks);
  });
}
