/**
 * Replicas periodically exchange their progress, and one that is ahead retransmits what the other
 * lacks. Any other message may therefore be lost without harm.
 */

import type { Slot } from '../slots.ts';
import type { PbftState } from '../state.ts';
import { encodeVoteStatement } from '../statement.ts';
import type { Digest, MemberId, Message, ViewStatus, Vote, VoteType } from '../types.ts';
import { chunksOf } from './checkpoint.ts';
import { retryStateTransfer } from './transfer.ts';

const CATCH_UP_SLOTS_MAX = 8;

export function sendViewStatus(state: PbftState): void {
  const lastRecipientId = state.isNonVoter ? state.members : state.voterAndNonVoterCount;
  for (let to = 1; to <= lastRecipientId; to += 1)
    if (to !== state.self) sendViewStatusTo(state, to);
  state.setTimer('status', state.timing.statusIntervalUs);
  const request = state.ownRequests.outstandingRequest?.message ?? null;
  if (request !== null) state.sendToOthers(request);
  forwardPendingRequests(state);
  retryStateTransfer(state);
  for (const digest of missingBatchDigests(state)) {
    state.sendToOthers({ type: 'fetch', what: 'batch', digest });
  }
}

export function sendViewStatusTo(state: PbftState, to: MemberId): void {
  if (state.isCheckingRollback) return send(state, to, { type: 'recollect' });
  const { view, isViewActive, lowWatermark: stable, lastExecutedSequence } = state;
  send(state, to, {
    type: 'status',
    view,
    active: isViewActive,
    stable,
    executed: lastExecutedSequence,
  });
}

/**
 * Forwards pending requests to the primary. Otherwise a host that sends its request only to the
 * backups could get a correct primary suspected and replaced.
 */
function forwardPendingRequests(state: PbftState): void {
  if (!state.isViewActive || state.isPrimary) return;
  for (const [member, { signed, sinceUs }] of state.pendingRequests) {
    if (member === state.self || state.nowUs - sinceUs < state.timing.statusIntervalUs) continue;
    send(state, state.primary, { type: 'statement', signed, batch: null, proposalSignature: null });
  }
}

/**
 * The digests of batches that a commit certificate or a proposal refers to, but that we do not
 * have.
 */
export function missingBatchDigests(state: PbftState): readonly Digest[] {
  const next = state.slots.find(state.lastExecutedSequence + 1)?.commitCertificate?.vote.digest;
  if (next === undefined && state.bufferedPrePrepares.size === 0) return [];
  const wantedDigests = [
    next,
    ...[...state.bufferedPrePrepares.values()].map(({ vote }) => vote.digest),
  ];
  return [...new Set(wantedDigests)]
    .filter((digest) => digest !== undefined)
    .filter((digest) => !state.batches.has(digest));
}

/**
 * The view in which the cluster is making progress, or null if none is known. If this replica is a
 * non-voter or is changing views alone, it is the view that f + 1 voters report as active.
 */
export function clusterActiveView(state: PbftState): number | null {
  if (state.isCheckingRollback) return null;
  if (state.isViewActive && !state.isNonVoter) return state.view;
  const views = [...state.peerViewStatuses].flatMap(([member, { view, active }]) =>
    active && member <= state.members ? view : [],
  );
  return (
    views.find((view) => views.filter((each) => each === view).length >= state.weakQuorum) ?? null
  );
}

export function answerFetchRequest(
  state: PbftState,
  from: MemberId,
  what: 'batch' | 'chunk',
  digest: Digest,
): void {
  const { chunks, state: bytes } = state.stableCheckpoint;
  const requestedBytes =
    what === 'batch'
      ? state.batches.get(digest)
      : chunksOf(bytes, state.limits.chunkBytes)[chunks.indexOf(digest)];
  if (requestedBytes !== undefined) send(state, from, { type: what, bytes: requestedBytes });
}

export function onViewStatus(state: PbftState, from: MemberId, viewStatus: ViewStatus): void {
  const previousStatus = state.peerViewStatuses.get(from);
  state.peerViewStatuses.set(from, viewStatus);
  if (state.isNonVoter) return;
  if (from <= state.members) sendViewMessageToLaggingPeer(state, from, viewStatus);
  const { certificate, chunks } = state.stableCheckpoint;
  // The peer's stable checkpoint is older than ours, so send it our checkpoint's certificate. It
  // cannot get the individual votes any more, because we have discarded them.
  if (certificate !== null && viewStatus.stable < state.lowWatermark) {
    send(state, from, { type: 'stable', certificate, chunks });
  }
  if (viewStatus.executed < state.lowWatermark) return;
  // If the peer is still making progress, its messages are probably in flight, so don't resend.
  if (previousStatus !== undefined && previousStatus.executed !== viewStatus.executed) return;
  const first = viewStatus.executed + 1;
  for (let sequence = first; sequence < first + CATCH_UP_SLOTS_MAX; sequence += 1) {
    const slot = state.slots.find(sequence);
    if (slot !== null) resendSlot(state, from, slot);
  }
  for (const [sequence, votes] of state.checkpointVotes) {
    const ownVote = votes.get(state.self);
    if (ownVote !== undefined && sequence > viewStatus.stable) {
      sendVote(state, from, 'checkpoint', ownVote.vote, ownVote.signature);
    }
  }
}

function sendViewMessageToLaggingPeer(
  state: PbftState,
  to: MemberId,
  { view, active }: ViewStatus,
): void {
  const isBehind = view < state.view || (view === state.view && !active);
  if (!isBehind) return;
  const signed = state.isViewActive ? state.newView : state.viewChanges.get(state.self)?.signed;
  if (signed) send(state, to, { type: 'statement', signed, batch: null, proposalSignature: null });
}

function resendSlot(state: PbftState, to: MemberId, slot: Slot): void {
  const { commitCertificate, accepted } = slot;
  const batch = state.batches.get(commitCertificate?.vote.digest ?? accepted?.vote.digest ?? '');
  if (commitCertificate !== null && batch !== undefined) {
    return send(state, to, { type: 'committed', certificate: commitCertificate, batch });
  }
  if (accepted === null || accepted.signature === null || accepted.vote.view !== state.view) return;
  const { vote, signature } = accepted;
  // Any replica may forward the primary's signed PRE-PREPARE.
  sendVote(state, to, 'prePrepare', vote, signature, batch);
  const prepare = slot.prepares.get(state.self);
  if (prepare?.vote.view === vote.view) sendVote(state, to, 'prepare', vote, prepare.signature);
  const commit = slot.commits.get(state.self);
  if (commit?.vote.view === vote.view) sendVote(state, to, 'commit', vote, commit.signature);
}

function sendVote(
  state: PbftState,
  to: MemberId,
  type: VoteType,
  vote: Vote,
  signature: Uint8Array,
  batch: Uint8Array | null = null,
): void {
  const member = type === 'prePrepare' ? state.primary : state.self;
  const statement = encodeVoteStatement(state.validationParameters.domain, member, type, vote);
  const signed = { statement, signature };
  send(state, to, { type: 'statement', signed, batch, proposalSignature: null });
}

function send(state: PbftState, to: MemberId, message: Message): void {
  state.emit({ type: 'send', to, message });
}
