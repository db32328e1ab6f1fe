/**
 * Once the VM has run at the destination, the frozen copy is older than the VM's disks. While that copy is kept, for the
 * comparison or for post-copy, its fence record says so: otherwise a claim after a restart of the agent would resume it.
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

/** Without the record the copy is not kept for a mere comparison. */
export function outdatedStored(state: SourceState, outcome: Outcome<void>): void {
  state.outdatedRecord = outcome.ok ? 'written' : 'none';
  if (!outcome.ok && state.phase === 'verifying') verificationFailed(state, outcome.error);
}
