/**
 * Handles a page transfer that ended because its link broke. Pages already in shared memory are
 * kept, so that the source can reconnect and continue. A QEMU that was loading a migration stream
 * is destroyed at once, unless a replacement can reuse its memory.
 */
import { keepsPagesOnAgentRestart } from '../types.ts';
import type { DestinationState } from './state.ts';

export function onTransferLost(state: DestinationState): void {
  state.needsReattach = true;
  const canKeepReceivedPages =
    (state.parameters !== null && keepsPagesOnAgentRestart(state.parameters)) ||
    canReuseReceivedMemory(state);
  if (!canKeepReceivedPages) discardVmForStartOver(state);
}

/** Whether a replacement process can reuse the received memory: no device state is loaded yet. */
export function canReuseReceivedMemory({
  keepsPagesOnInterruption,
  phase,
}: DestinationState): boolean {
  return keepsPagesOnInterruption && phase === 'receiving';
}

/**
 * Destroys an incoming VM whose migration stream was lost, so that the source can restart the
 * transfer. This must finish first, because the new process needs the same name and as much memory.
 */
export function discardVmForStartOver(state: DestinationState): void {
  // Nothing to do if the VM is already being destroyed, or is still being prepared and so has not
  // received any of the stream.
  if (state.pendingOperation === 'clearing' || state.pendingOperation === 'prepareIncoming') return;
  state.keepsPagesOnInterruption = false;
  state.isReattaching = true;
  state.forgetComparison();
  state.enterPhase(
    'preparing',
    'the stream was lost, waiting for the source to restart the transfer',
  );
  state.pendingOperation = 'clearing';
  state.emit({ type: 'discard' });
}
