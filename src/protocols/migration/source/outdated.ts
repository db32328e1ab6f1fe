/**
 * Once the VM has run on the destination, the frozen copy is older than the VM's disks. While that
 * copy is kept for verification or post-copy, its fence record is marked as outdated. Otherwise a
 * claim after an agent restart would resume the copy.
 */
import type { Outcome } from '../../../util/errors.ts';
import { recordKey } from '../types.ts';
import { fenceRecord } from './fence.ts';
import type { SourceState } from './state.ts';
import { verificationFailed } from './verification.ts';

export function recordOutdated(state: SourceState): void {
  if (state.outdatedRecord !== 'none') return;
  state.outdatedRecord = 'writing';
  state.emit({
    type: 'persist',
    token: 'outdated',
    key: recordKey('fence', state.options.terms.migrationId),
    record: { kind: 'fence', value: { ...fenceRecord(state), isOutdated: true } },
  });
}

/**
 * Called after the attempt to record on disk that the frozen copy is stale. If that failed, skip
 * the verification and destroy the copy now, so that a restarted agent cannot resume it.
 */
export function outdatedStored(state: SourceState, outcome: Outcome<void>): void {
  state.outdatedRecord = outcome.ok ? 'written' : 'none';
  if (!outcome.ok && state.phase === 'verifying') verificationFailed(state, outcome.error);
}
