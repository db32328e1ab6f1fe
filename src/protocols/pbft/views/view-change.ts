/**
 * The view change, which replaces a silent, slow or faulty primary. Each replica reports the
 * batches that may have committed, with their certificates. Having sent a COMMIT never prevents a
 * view change.
 */

import { broadcastStatement } from '../broadcast.ts';
import type { SignedViewChange } from '../certificate.ts';
import { signaturesFor } from '../slots.ts';
import type { PbftState } from '../state.ts';
import type { Signed } from '../types.ts';

/** The cap on exponential backoff, as a multiple of the request timeout. */
const BACKOFF_MAX = 64;

export function viewTimeoutUs({ timing, failedViews }: PbftState): number {
  return timing.requestUs * Math.min(2 ** failedViews, BACKOFF_MAX);
}

export function leaveView(state: PbftState, view: number, reason: string): void {
  if (view <= state.view) return;
  state.failedViews += 1;
  if (state.failedViews >= state.members && state.pending.size > 0)
    state.stuck = describeStall(state);
  state.view = view;
  state.active = false;
  state.unsentNewView = null;
  state.awaitedRequest = null;
  state.emit({ type: 'cancelTimer', id: 'view' });
  state.persist({ type: 'closed', view });
  sendViewChange(state);
  state.emit({ type: 'viewChanged', view, reason });
}

/** Describes how far the next batch got in the view that is ending. */
function describeStall(state: PbftState): string {
  const { view, quorum, failedViews } = state;
  const failed = `${failedViews} views in a row executed nothing, and in the last one`;
  if (!state.active) return `${failed} the new primary did not start the view`;
  const slot = state.slots.find(state.executed + 1);
  if (slot?.accepted?.vote.view !== view) return `${failed} no valid proposal arrived`;
  const { digest } = slot.accepted.vote;
  return slot.prepared?.vote.view === view
    ? `${failed} only ${signaturesFor(slot.commits, view, digest).length} of ${quorum} members committed the proposal`
    : `${failed} only ${signaturesFor(slot.prepares, view, digest).length + 1} of ${quorum} members accepted the proposal`;
}

export function sendViewChange(state: PbftState): void {
  const prepared = state.slots
    .list()
    .map(([, slot]) => slot.prepared)
    .filter((each) => each !== null);
  const stable = state.stable.certificate;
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
  if (state.active) return;
  const all = [...state.viewChanges.values()];
  // A replica that is already in a later view counts too, since it has also left the old one.
  const gone = all.filter(({ viewChange }) => viewChange.view >= state.view);
  if (gone.length >= state.quorum && state.viewWithTimer < state.view) {
    state.viewWithTimer = state.view;
    state.setTimer('view', viewTimeoutUs(state));
  }
  if (state.primary !== state.self || state.lastNewViewSent >= state.view) return;
  const currentViewChanges = all.filter(({ viewChange }) => viewChange.view === state.view);
  if (currentViewChanges.length < state.quorum) return;
  state.lastNewViewSent = state.view;
  const viewChanges: readonly Signed[] = currentViewChanges.map(({ signed }) => signed);
  broadcastStatement(state, { type: 'newView', view: state.view, viewChanges });
}

/**
 * Joins the highest view that f + 1 replicas have reached, since at least one of them is correct.
 */
function joinHigherView(state: PbftState): void {
  const higher: number[] = [];
  for (const { viewChange } of state.viewChanges.values()) {
    if (viewChange.view > state.view) higher.push(viewChange.view);
  }
  const view = higher.sort((a, b) => b - a)[state.weakQuorum - 1];
  if (view !== undefined) leaveView(state, view, 'other replicas started a view change');
}
