/**
 * After the switchover, the source may keep its frozen VM process to verify memory or to serve
 * post-copy. Once the VM has run on the destination, that process's memory is older than the VM's
 * disks, and this file records that fact on disk. Otherwise, after an agent restart, an operator's
 * `dwcp vm claim` would resume the stale process.
 */
import type { Outcome } from '../../../util/errors.ts';
import { freezeRecordOf } from './freeze.ts';
import type { SourceState } from './state.ts';
import { onVerificationFailed, sendNextDigests } from './verification.ts';

export function recordFrozenCopyOutdated(state: SourceState): void {
  if (state.copyOutdatedMarkStatus !== 'none') return;
  state.copyOutdatedMarkStatus = 'writing';
  state.emit({
    type: 'persist',
    token: 'outdated',
    ...freezeRecordOf(state, { isOutdated: true }),
  });
}

/**
 * Called after the attempt to record on disk that the source's frozen VM process is stale. If that
 * failed, skip the memory comparison and destroy the process now, so that a restarted agent cannot
 * resume it.
 */
export function onCopyMarkedOutdated(state: SourceState, outcome: Outcome<void>): void {
  state.copyOutdatedMarkStatus = outcome.ok ? 'written' : 'none';
  if (state.phase !== 'verifying') return;
  if (outcome.ok) sendNextDigests(state);
  else onVerificationFailed(state, outcome.error);
}
