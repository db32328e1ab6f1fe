/**
 * Entering a view. Batches that may have committed are proposed again with the same sequence
 * numbers.
 */
import { decodeViewChanges } from '../certificate.ts';
import { retryBufferedProposals, sendPrePrepare } from '../ordering.ts';
import { tryAdoptStableCheckpoint } from '../recovery/checkpoint.ts';
import type { PbftState } from '../state.ts';
import type { SignedStatement } from '../types.ts';
import { computeNewViewOrder } from './new-view-order.ts';

/** The caller has checked the NEW-VIEW's signatures, including the nested signatures. */
export function onNewView(
  state: PbftState,
  view: number,
  viewChanges: readonly SignedStatement[],
  signed: SignedStatement,
): void {
  if (view < state.view || (view === state.view && state.isViewActive)) return;
  if (!enterView(state, view, viewChanges, signed)) return;
  // Write the NEW-VIEW to disk, unless it is our own, which was written before it was sent.
  if (state.unsentNewView?.statement !== signed.statement) {
    state.persist({ type: 'entered', newView: signed });
  }
  state.unsentNewView = null;
  state.emit({ type: 'cancelTimer', id: 'view' });
  state.emit({ type: 'viewChanged', view, reason: 'a new view began' });
  const stable = state.newViewOrder?.stable ?? null;
  if (stable !== null) tryAdoptStableCheckpoint(state, stable);
  reproposeCarriedOverBatches(state);
  retryBufferedProposals(state);
}

/**
 * Updates the state for a new view without sending anything, so it is also used after a restart.
 */
export function enterView(
  state: PbftState,
  view: number,
  viewChanges: readonly SignedStatement[],
  signed: SignedStatement,
): boolean {
  const all = decodeViewChanges(view, viewChanges, state.validationParameters);
  if (all === null) return false;
  state.view = view;
  state.isViewActive = true;
  state.requestUnderViewTimer = null;
  state.newView = signed;
  const { stable, digests } = computeNewViewOrder(all, state.nullDigest);
  state.newViewOrder = { stable, digests };
  state.nextSequence =
    Math.max(stable?.vote.sequence ?? 0, state.lowWatermark, ...digests.keys()) + 1;
  return true;
}

/**
 * On the new primary, proposes the batches carried over from earlier views. It skips those already
 * proposed in this view, so it can also be called after a restart.
 */
export function reproposeCarriedOverBatches(state: PbftState): void {
  if (!state.isPrimary || state.newViewOrder === null) return;
  const { view, newViewOrder } = state;
  for (const [sequence, digest] of newViewOrder.digests) {
    const needsProposal =
      sequence > state.lowWatermark && state.slotAt(sequence).accepted?.vote.view !== view;
    if (needsProposal) sendPrePrepare(state, { view, sequence, digest }, null);
  }
}
