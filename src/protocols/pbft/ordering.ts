/** PBFT's normal case: the pre-prepare, prepare and commit phases. */
import { encodeBatch } from './batch.ts';
import { broadcastStatement } from './broadcast.ts';
import { broadcastConflictingVotes } from './evidence/conflicting-votes.ts';
import { keepNewestVote, matchingSignatures, type Slot } from './slots.ts';
import type { BufferedPrePrepare, PbftState } from './state.ts';
import type { Digest, MemberId, SignedStatement, Vote } from './types.ts';
import { agreesWithNewView } from './views/new-view-order.ts';

/** The primary proposes as soon as no batch is in flight, so batches grow only under load. */
export function proposeNextBatch(state: PbftState): void {
  const isBatchInFlight = state.nextSequence - 1 > state.lastExecutedSequence;
  if (!state.isPrimary || isBatchInFlight || !state.isInWindow(state.nextSequence)) return;
  const requests = takeUnproposedRequests(state);
  if (requests.length === 0) return;
  const batch = encodeBatch(requests);
  const vote = { view: state.view, sequence: state.nextSequence, digest: state.digest(batch) };
  state.nextSequence += 1;
  state.batches.set(vote.digest, batch);
  sendPrePrepare(state, vote, batch);
}

/**
 * Sends the primary's PRE-PREPARE. `batch` is null if the batch is carried over from an earlier
 * view, in which case replicas that lack it will fetch it.
 */
export function sendPrePrepare(state: PbftState, vote: Vote, batch: Uint8Array | null): void {
  acceptProposal(state, vote, null);
  broadcastStatement(state, { type: 'prePrepare', vote }, { batch });
}

function takeUnproposedRequests(state: PbftState): readonly SignedStatement[] {
  const taken: SignedStatement[] = [];
  let bytes = 0;
  for (const pending of state.pendingRequests.values()) {
    if (pending.proposedInView === state.view) continue;
    bytes += pending.signed.statement.length;
    if (taken.length > 0 && bytes > state.limits.batchBytes) break;
    pending.proposedInView = state.view;
    taken.push(pending.signed);
  }
  return taken;
}

/**
 * Handles a PRE-PREPARE from the primary. If this replica has not entered that view yet or lacks
 * the batch, the message is buffered and handled later.
 */
export function onPrePrepare(state: PbftState, proposal: BufferedPrePrepare): void {
  const { view, sequence, digest } = proposal.vote;
  if (view < state.view || !state.isInWindow(sequence)) return;
  const isProcessable = view === state.view && state.isViewActive && state.batches.has(digest);
  if (!isProcessable) {
    const bufferedProposal = state.bufferedPrePrepares.get(sequence);
    // Only one proposal is buffered per sequence number. Prefer the earliest view that is not over,
    // or a faulty replica could displace real proposals with ones for far-future views.
    const shouldReplaceBuffered =
      bufferedProposal === undefined ||
      bufferedProposal.vote.view < state.view ||
      view <= bufferedProposal.vote.view;
    if (shouldReplaceBuffered) state.bufferedPrePrepares.set(sequence, proposal);
    return;
  }
  state.bufferedPrePrepares.delete(sequence);
  const { accepted } = state.slotAt(sequence);
  // Accept only the first proposal per view. `evidence/equivocation-detector.ts` detects a conflicting second
  // one.
  if (accepted?.vote.view === view) return;
  if (state.newViewOrder !== null && !agreesWithNewView(state.newViewOrder, proposal.vote)) return;
  acceptProposal(state, proposal.vote, proposal.signature);
  const { signature: proposalSignature } = proposal;
  broadcastStatement(state, { type: 'prepare', vote: proposal.vote }, { proposalSignature });
}

export function retryBufferedProposals(state: PbftState): void {
  for (const proposal of [...state.bufferedPrePrepares.values()]) onPrePrepare(state, proposal);
}

function acceptProposal(state: PbftState, vote: Vote, signature: Uint8Array | null): void {
  const slot = state.slotAt(vote.sequence);
  slot.accepted = { vote, signature };
  broadcastConflictingVotes(state, slot);
  persistBatchOnce(state, vote.digest);
  state.persist({ type: 'accepted', vote, signature });
}

function persistBatchOnce(state: PbftState, digest: Digest): void {
  const bytes = state.batches.get(digest);
  if (bytes === undefined || bytes.length === 0 || state.persistedBatchDigests.has(digest)) return;
  state.persistedBatchDigests.add(digest);
  state.persist({ type: 'batch', bytes });
}

/** Called when this replica's own PRE-PREPARE has been signed. */
export function onOwnProposalSigned(state: PbftState, vote: Vote, signature: Uint8Array): void {
  const slot = state.slotAt(vote.sequence);
  if (slot.accepted?.vote.view === vote.view) slot.accepted = { vote, signature };
  commitIfPrepared(state, slot);
}

export function onPrepare(
  state: PbftState,
  member: MemberId,
  vote: Vote,
  signature: Uint8Array,
): void {
  if (!state.isInWindow(vote.sequence)) return;
  const slot = state.slotAt(vote.sequence);
  keepNewestVote(slot.prepares, member, { vote, signature });
  commitIfPrepared(state, slot);
}

/**
 * Sends COMMIT once the slot is prepared. The primary counts only through its PRE-PREPARE, so that
 * it cannot be counted twice.
 */
export function commitIfPrepared(state: PbftState, slot: Slot): void {
  const { accepted, prepared } = slot;
  if (accepted === null || accepted.signature === null || !state.isViewActive) return;
  const { vote, signature } = accepted;
  if (vote.view !== state.view || prepared?.vote.view === vote.view) return;
  const backupSignatures = matchingSignatures(slot.prepares, vote.view, vote.digest);
  if (backupSignatures.length + 1 < state.quorum) return;
  const signatures = [
    { member: state.primary, signature },
    ...backupSignatures.slice(0, state.quorum - 1),
  ];
  slot.prepared = { vote, signatures };
  state.persist({ type: 'prepared', certificate: slot.prepared });
  broadcastStatement(state, { type: 'commit', vote });
}

export function onCommit(
  state: PbftState,
  member: MemberId,
  vote: Vote,
  signature: Uint8Array,
): void {
  if (!state.isInWindow(vote.sequence)) return;
  const slot = state.slotAt(vote.sequence);
  keepNewestVote(slot.commits, member, { vote, signature });
  if (slot.commitCertificate !== null) return;
  const signatures = matchingSignatures(slot.commits, vote.view, vote.digest);
  if (signatures.length >= state.quorum) slot.commitCertificate = { vote, signatures };
}
