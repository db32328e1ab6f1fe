/** Starts the next pre-copy round if the link is up. */
import type { SourceState } from './state.ts';

/** A request for Ceph's lock waits this long for a client that was killed. */
const CEPH_LOCK_STALL_MS = 5_000;

/** Rounds pause while the link is down, because their pages could not be sent. */
export function startNextRound(state: SourceState): void {
  if (state.linkOutage !== null) return;
  // Even the first round must wait, because QEMU may end it with the switchover.
  state.storageReadyAtUs ??= state.nowUs + state.storageHandover.slowForUs;
  const waitUs = state.storageReadyAtUs - state.nowUs;
  if (waitUs > 0 && state.options.parameters.maxDowntimeMs <= CEPH_LOCK_STALL_MS) {
    state.pendingOperation = 'awaitStorage';
    state.progressText = `waiting ${Math.ceil(waitUs / 1e6)} s for Ceph to forget the VM's previous process, which would stall its disk for 5 s`;
    return state.setTimer('storage', waitUs);
  }
  state.pendingOperation = 'round';
  if (state.storageHandover.flushes) state.emit({ type: 'storage', step: 'writeBack' });
  state.emit({ type: 'round' });
}

export function onStorageReady(state: SourceState): void {
  if (state.pendingOperation !== 'awaitStorage') return;
  state.pendingOperation = null;
  state.progressText = 'sending all memory';
  startNextRound(state);
}
