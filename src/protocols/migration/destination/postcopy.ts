/**
 * Post-copy: this host owns the VM before all memory has arrived. The VM runs once its device state
 * is loaded, and QEMU requests missing pages from the source. The migration stays open to carry
 * those requests until the last page has arrived.
 */
import type { Outcome } from '../../../util/errors.ts';
import { finishWhenCompared, reportRunning } from './settlement.ts';
import type { DestinationState } from './state.ts';

/**
 * Whether the source may switch over by post-copy now: memory is still being received, and the
 * migration was prepared with post-copy allowed.
 */
export function canSwitchToPostcopy({ phase, parameters }: DestinationState): boolean {
  return phase === 'receiving' && (parameters?.allowPostcopy ?? false);
}

/**
 * Post-copy: resumes the VM while its memory is still arriving. This host must already have applied
 * the commit that makes it the owner.
 */
export function resumeInPostcopy(state: DestinationState): void {
  state.awaitsPostcopyPages = true;
  state.emit({ type: 'resume' });
  state.pendingOperation = 'load';
  state.emit({ type: 'load' });
}

export function onPostcopyMemoryDone(state: DestinationState, outcome: Outcome<void>): void {
  if (!state.awaitsPostcopyPages) return;
  state.awaitsPostcopyPages = false;
  if (outcome.ok) {
    state.logDecision('postcopy', 'all memory has arrived');
    if (state.phase === 'committed') reportRunning(state);
    return finishWhenCompared(state);
  }
  state.failure = outcome.error;
  state.logDecision('postcopy broke', `post-copy broke off: ${outcome.error.message}`);
  state.send({ type: 'migrationFailed', error: outcome.error });
  finishWhenCompared(state);
}
