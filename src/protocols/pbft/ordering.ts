/** PBFT's normal case: the pre-prepare, prepare and commit phases. */
import { encodeBatch } from './batch.ts';
import { broadcastStatement } from './broadcast.ts';
import { broadcastConflictingVotes } from './evidence/conflicting-votes.ts';
import { keepNewest, type Slot, signaturesFor } from './slots.ts';
import type { EarlyProposal, PbftState } from './state.ts';
import type { Digest, MemberId, Signed, Vote } from './types.ts';
import { fitsOrder } from './views/new-view-order.ts';

/** The primary proposes as soon as no batch is in flight, so batches grow only under load. */
export function propose(state: PbftState): void {
  const isBusy = state.nextSequence - 1 > state.executed;
  if (!state.isPrimary || isBusy || !state.isInWindow(state.nextSequence)) return;
  const requests = takePending(state);
  if (requests.length === 0) return;
  const batch = encodeBatch(requests);
  const vote = { view: state.view, sequence: state.nextSequence, digest: state.digest(batch) };
  state.nextSequence += 1;
  state.batches.set(vote.digest, batch);
  proposeVote(state, vote, batch);
}

/**
 * Sends the primary's PRE-PREPARE. `batch` is null if the batch is carried over from an earlier
 * view, in which case replicas that lack it will fetch it.
 */
export function proposeVote(state: PbftState, vote: Vote, batch: Uint8Array | null): void {
  accept(state, vote, null);
  broadcastStatement(state, { type: 'prePrepare', vote }, { batch });
}

function takePending(state: PbftState): readonly Signed[] {
  const taken: Signed[] = [];
  let bytes = 0;
  for (const pending of state.pending.values()) {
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
export function onPrePrepare(state: PbftState, proposal: EarlyProposal): void {
  const { view, sequence, digest } = proposal.vote;
  if (view < state.view || !state.isInWindow(sequence)) return;
  const isProcessable = view === state.view && state.active && state.batches.has(digest);
  if (!isProcessable) {
    const earlyMessage = state.earlyProposals.get(sequence);
    // Only one proposal is buffered per sequence number. Prefer the earliest view that is not over,
    // or a faulty replica could displace real proposals with ones for far-future views.
    const isNearer =
      earlyMessage === undefined ||
      earlyMessage.vote.view < state.view ||
      view <= earlyMessage.vote.view;
    if (isNearer) state.earlyProposals.set(sequence, proposal);
    return;
  }
  state.earlyProposals.delete(sequence);
  const { accepted } = state.slotAt(sequence);
  // Accept only the first proposal per view. `evidence/equivocation-detector.ts` detects a conflicting second
  // one.
  if (accepted?.vote.view === view) return;
  if (state.order !== null && !fitsOrder(state.order, proposal.vote)) return;
  accept(state, proposal.vote, proposal.signature);
  const { signature: proposalSignature } = proposal;
  broadcastStatement(state, { type: 'prepare', vote: proposal.vote }, { proposalSignature });
}

export function retryBufferedProposals(state: PbftState): void {
  for (const proposal of [...state.earlyProposals.values()]) onPrePrepare(state, proposal);
}

function accept(state: PbftState, vote: Vote, signature: Uint8Array | null): void {
  const slot = state.slotAt(vote.sequence);
  slot.accepted = { vote, signature };
  broadcastConflictingVotes(state, slot);
  recordBatch(state, vote.digest);
  state.persist({ type: 'accepted', vote, signature });
}

function recordBatch(state: PbftState, digest: Digest): void {
  const bytes = state.batches.get(digest);
  if (bytes === undefined || bytes.length === 0 || state.persistedBatches.has(digest)) return;
  state.persistedBatches.add(digest);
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
  keepNewest(slot.prepares, member, { vote, signature });
  commitIfPrepared(state, slot);
}

/**
 * Sends COMMIT once the slot is prepared. The primary counts only through its PRE-PREPARE, so that
 * it cannot be counted twice.
 */
export function commitIfPrepared(state: PbftState, slot: Slot): void {
  const { accepted, prepared } = slot;
  if (accepted === null || accepted.signature === null || !state.active) return;
  const { vote, signature } = accepted;
  if (vote.view !== state.view || prepared?.vote.view === vote.view) return;
  const backups = signaturesFor(slot.prepares, vote.view, vote.digest);
  if (backups.length + 1 < state.quorum) return;
  const signatures = [{ member: state.primary, signature }, ...backups.slice(0, state.quorum - 1)];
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
  keepNewest(slot.commits, member, { vote, signature });
  if (slot.committed !== null) return;
  const signatures = signaturesFor(slot.commits, vote.view, vote.digest);
  if (signatures.length >= state.quorum) slot.committed = { vote, signatures };
}
