/**
 * The transfer died with its link, and the chunks in flight are lost. Pages that landed in shared
 * memory are kept for the source to regain. A QEMU that loads a stream is removed at once.
 */
import { isReattachable } from '../types.ts';
import type { DestinationState } from './state.ts';

export function loseTransfer(state: DestinationState): void {
  state.needsReattach = true;
  const isKept = (state.terms !== null && isReattachable(state.terms)) || mayHandOn(state);
  if (!isKept) clear(state);
}

/** The incoming guest's memory can serve a successor: no device has been loaded yet. */
export function mayHandOn({ keepsPages, phase }: DestinationState): boolean {
  return keepsPages && phase === 'receiving';
}

/** Removes the incoming guest before its successor takes the same name and as much memory. */
export function clear(state: DestinationState): void {
  // A guest that is still being prepared has no stream to lose.
  if (state.busy === 'clearing' || state.busy === 'prepareIncoming') return;
  state.keepsPages = false;
  state.isReattaching = true;
  state.forgetComparison();
  state.enter('preparing', 'the stream was lost, waiting for the source to begin anew');
  state.busy = 'clearing';
  state.emit({ type: 'discard' });
}
