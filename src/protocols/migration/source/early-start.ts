/**
 * A destination may accept pages while its process is still starting, and can then still refuse the
 * VM. So the source sends one round, and does nothing that the VM would notice until `started`.
 */
import type { WireRate } from '../ladder.ts';
import { nextRound } from './rounds.ts';
import { PREPARE_TIMEOUT_US, type SourceState } from './state.ts';

export function awaitStart(state: SourceState, round: WireRate): void {
  state.ladder.noteRate(round);
  state.reason = 'waiting for the process of the VM to start at the destination';
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
}

export function peerStarted(state: SourceState): void {
  if (!state.isPeerStarting) return;
  state.isPeerStarting = false;
  if (state.phase !== 'precopy') return;
  state.cancelTimer('prepare');
  if (state.busy === null) nextRound(state);
}
