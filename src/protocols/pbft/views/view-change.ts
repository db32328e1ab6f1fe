/**
 * The view change, which replaces a silent, slow or faulty primary. Each replica reports the
 * batches that may have committed, with their certificates. Having sent a COMMIT never prevents a
 * view change.
 */
import type { SignedViewChange } from '../certificate.ts';
import { say } from '../saying.ts';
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
  if (state.failedViews >= state.members && state.pending.size > 0) state.stuck = whyStuck(state);
  state.view = view;
  state.active = false;
  state.enteredBy = null;
  state.waitingFor = null;
  state.emit({ type: 'cancelTimer', id: 'view' });
  state.persist({ type: 'closed', view });
  sayViewChange(state);
  state.emit({ type: 'viewChanged', view, reason });
}

/** Describes how far the next batch got in the view that is ending. */
function whyStuck(state: PbftState): string {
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

export function sayViewChange(state: PbftState): void {
  const prepared = state.slots
    .list()
    .map(([, slot]) => slot.prepared)
    .filter((each) => each !== null);
  const stable = state.stable.certificate;
  say(state, { type: 'viewChange', view: state.view, stable, prepared });
}

export function takeViewChange(state: PbftState, taken: SignedViewChange): void {
  const known = state.viewChanges.get(taken.member);
  if (known !== undefined && known.viewChange.view >= taken.viewChange.view) return;
  state.viewChanges.set(taken.member, taken);
  joinOthers(state);
  considerViews(state);
}

/**
 * With a quorum of VIEW-CHANGEs, starts the NEW-VIEW timer, and as the new primary sends the
 * NEW-VIEW.
 */
function considerViews(state: PbftState): void {
  if (state.active) return;
  const all = [...state.viewChanges.values()];
  // A replica that is already in a later view counts too, since it has also left the old one.
  const gone = all.filter(({ viewChange }) => viewChange.view >= state.view);
  if (gone.length >= state.quorum && state.timedView < state.view) {
    state.timedView = state.view;
    state.setTimer('view', viewTimeoutUs(state));
  }
  if (state.primary !== state.self || state.newViewSaidFor >= state.view) return;
  const founding = all.filter(({ viewChange }) => viewChange.view === state.view);
  if (founding.length < state.quorum) return;
  state.newViewSaidFor = state.view;
  const viewChanges: readonly Signed[] = founding.map(({ signed }) => signed);
  say(state, { type: 'newView', view: state.view, viewChanges });
}

/**
 * Joins the highest view that f + 1 replicas have reached, since at least one of them is correct.
 */
function joinOthers(state: PbftState): void {
  const higher: number[] = [];
  for (const { viewChange } of state.viewChanges.values()) {
    if (viewChange.view > state.view) higher.push(viewChange.view);
  }
  const view = higher.sort((a, b) => b - a)[state.weakQuorum - 1];
  if (view !== undefined) leaveView(state, view, 'other replicas started a view change');
}
