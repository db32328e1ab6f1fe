/**
 * Asks the program that embeds dwcp to prepare for the VM, before its process is started or
 * reopened here. The source still runs the VM then, and sends nothing until it has the reply.
 */
import type { DestinationState } from './state.ts';
import type { OpenIncomingEffect } from './types.ts';

export function askEmbedderThenOpenIncoming(
  state: DestinationState,
  effect: OpenIncomingEffect,
): void {
  state.pendingOperation = 'prepareIncoming';
  if (state.hasAskedEmbedderToPrepare || state.options.needsEmbedderPreparation?.() !== true)
    return state.emit(effect);
  state.hasAskedEmbedderToPrepare = true;
  state.effectAwaitingEmbedder = effect;
  state.emit({ type: 'askProgram' });
}
