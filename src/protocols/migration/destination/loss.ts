/**
 * The transfer died with its link, and the chunks in flight are lost. A memory guest keeps its
 * pages for the source to regain. A QEMU cannot outlive its stream and is removed at once.
 */
import { isRegainable } from '../types.ts';
import type { DestinationState } from './state.ts';

export function loseTransfer(state: DestinationState): void {
  state.needsRegain = true;
  if (state.terms === null || !isRegainable(state.terms)) clear(state);
}

/** Removes the incoming guest before its successor takes the same name and as much memory. */
export function clear(state: DestinationState): void {
  // A guest that is still being prepared has no stream to lose.
  if (state.busy === 'clearing' || state.busy === 'prepareIncoming') return;
  state.isRegaining = true;
  state.forgetComparison();
  state.enter('preparing', 'the stream was lost, waiting for the source to begin anew');
  state.busy = 'clearing';
  state.emit({ type: 'discard' });
}
