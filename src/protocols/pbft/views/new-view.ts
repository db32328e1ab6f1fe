/**
 * Entering a view. Batches that may have committed are proposed again with the same sequence
 * numbers.
 */
import { decodeViewChanges } from '../certificate.ts';
import { proposeVote, retryBufferedProposals } from '../ordering.ts';
import { adoptStable } from '../recovery/checkpoint.ts';
import type { PbftState } from '../state.ts';
import type { Signed } from '../types.ts';
import { computeNewViewOrder } from './new-view-order.ts';

/** The caller has checked the NEW-VIEW's signatures, including the nested signatures. */
export function onNewView(
  state: PbftState,
  view: number,
  viewChanges: readonly Signed[],
  signed: Signed,
): void {
  if (view < state.view || (view === state.view && state.active)) return;
  if (!enterView(state, view, viewChanges, signed)) return;
  // Write the NEW-VIEW to disk, unless it is our own, which was written before it was sent.
  if (state.unsentNewView?.statement !== signed.statement) {
    state.persist({ type: 'entered', newView: signed });
  }
  state.unsentNewView = null;
  state.emit({ type: 'cancelTimer', id: 'view' });
  state.emit({ type: 'viewChanged', view, reason: 'a new view began' });
  const stable = state.order?.stable ?? null;
  if (stable !== null) adoptStable(state, stable);
  proposeAgain(state);
  retryBufferedProposals(state);
}

/**
 * Updates the state for a new view without sending anything, so it is also used after a restart.
 */
export function enterView(
  state: PbftState,
  view: number,
  viewChanges: readonly Signed[],
  signed: Signed,
): boolean {
  const all = decodeViewChanges(view, viewChanges, state.rules);
  if (all === null) return false;
  state.view = view;
  state.active = true;
  state.awaitedRequest = null;
  state.newView = signed;
  const { stable, digests } = computeNewViewOrder(all, state.nullDigest);
  state.order = { stable, digests };
  state.nextSequence =
    Math.max(stable?.vote.sequence ?? 0, state.lowWatermark, ...digests.keys()) + 1;
  return true;
}

/**
 * On the new primary, proposes the batches carried over from earlier views. It skips those already
 * proposed in this view, so it can also be called after a restart.
 */
export function proposeAgain(state: PbftState): void {
  if (!state.isPrimary || state.order === null) return;
  const { view, order } = state;
  for (const [sequence, digest] of order.digests) {
    const isOpen =
      sequence > state.lowWatermark && state.slotAt(sequence).accepted?.vote.view !== view;
    if (isOpen) proposeVote(state, { view, sequence, digest }, null);
  }
}
