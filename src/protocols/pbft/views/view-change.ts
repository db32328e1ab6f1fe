/**
 * The view change, which replaces a silent, slow or faulty primary. Each replica reports the
 * batches that may have committed, with their certificates. Having sent a COMMIT never prevents a
 * view change.
 */

import { broadcastStatement } from '../broadcast.ts';
import type { SignedViewChange } from '../certificate.ts';
import { matchingSignatures } from '../slots.ts';
import type { PbftState } from '../state.ts';
import type { SignedStatement } from '../types.ts';

/** The cap on exponential backoff, as a multiple of the request timeout. */
const BACKOFF_FACTOR_MAX = 64;

export function viewTimeoutUs({ timing, failedViewCount }: PbftState): number {
  return timing.requestTimeoutUs * Math.min(2 ** failedViewCount, BACKOFF_FACTOR_MAX);
}

export function leaveView(state: PbftState, view: number, reason: string): void {
  if (view <= state.view) return;
  state.failedViewCount += 1;
  if (state.failedViewCount >= state.members && state.pendingRequests.size > 0)
    state.stallReason = describeStall(state);
  state.view = view;
  state.isViewActive = false;
  state.unsentNewView = null;
  state.requestUnderViewTimer = null;
  state.emit({ type: 'cancelTimer', id: 'view' });
  state.persist({ type: 'closed', view });
  sendViewChange(state);
  state.emit({ type: 'viewChanged', view, reason });
}

/** Describes how far the next batch got in the view that is ending. */
function describeStall(state: PbftState): string {
  const { view, quorum, failedViewCount } = state;
  const messagePrefix = `${failedViewCount} views in a row executed nothing, and in the last one`;
  if (!state.isViewActive) return `${messagePrefix} the new primary did not start the view`;
  const slot = state.slots.find(state.lastExecutedSequence + 1);
  if (slot?.accepted?.vote.view !== view) return `${messagePrefix} no valid proposal arrived`;
  const { digest } = slot.accepted.vote;
  return slot.prepared?.vote.view === view
    ? `${messagePrefix} only ${matchingSignatures(slot.commits, view, digest).length} of ${quorum} members committed the proposal`
    : `${messagePrefix} only ${matchingSignatures(slot.prepares, view, digest).length + 1} of ${quorum} members accepted the proposal`;
}

export function sendViewChange(state: PbftState): void {
  const prepared = state.slots
    .list()
    .map(([, slot]) => slot.prepared)
    .filter((each) => each !== null);
  const stable = state.stableCheckpoint.certificate;
  broadcastStatement(state, { type: 'viewChange', view: state.view, stable, prepared });
}

export function onViewChange(state: PbftState, signedViewChange: SignedViewChange): void {
  const existingViewChange = state.viewChanges.get(signedViewChange.member);
  if (
    existingViewChange !== undefined &&
    existingViewChange.viewChange.view >= signedViewChange.viewChange.view
  )
    return;
  state.viewChanges.set(signedViewChange.member, signedViewChange);
  joinHigherView(state);
  checkViewChangeQuorum(state);
}

/**
 * With a quorum of VIEW-CHANGEs, starts the NEW-VIEW timer, and as the new primary sends the
 * NEW-VIEW.
 */
function checkViewChangeQuorum(state: PbftState): void {
  if (state.isViewActive) return;
  const all = [...state.viewChanges.values()];
  // A replica that is already in a later view counts too, since it has also left the old one.
  const viewChangesAtOrAbove = all.filter(({ viewChange }) => viewChange.view >= state.view);
  if (viewChangesAtOrAbove.length >= state.quorum && state.viewOfNewViewTimer < state.view) {
    state.viewOfNewViewTimer = state.view;
    state.setTimer('view', viewTimeoutUs(state));
  }
  if (state.primary !== state.self || state.viewOfLastSentNewView >= state.view) return;
  const currentViewChanges = all.filter(({ viewChange }) => viewChange.view === state.view);
  if (currentViewChanges.length < state.quorum) return;
  state.viewOfLastSentNewView = state.view;
  const viewChanges: readonly SignedStatement[] = currentViewChanges.map(({ signed }) => signed);
  broadcastStatement(state, { type: 'newView', view: state.view, viewChanges });
}

/**
 * Joins the highest view that f + 1 replicas have reached, since at least one of them is correct.
 */
function joinHigherView(state: PbftState): void {
  const higherViews: number[] = [];
  for (const { viewChange } of state.viewChanges.values()) {
    if (viewChange.view > state.view) higherViews.push(viewChange.view);
  }
  const view = higherViews.sort((a, b) => b - a)[state.weakQuorum - 1];
  if (view !== undefined) leaveView(state, view, 'other replicas started a view change');
}
