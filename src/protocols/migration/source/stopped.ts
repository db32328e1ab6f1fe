/**
 * How the source learns that a stopped VM is in place. The destination then unregisters it, so the
 * log has no entry that says so. Until then the source may have the only copy of its snapshots.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { isLive } from '../types.ts';
import type { SourceState } from './state.ts';

/** Call it only if the VM's entry in the log is not the one that this migration made. */
export function hasArrivedStopped(state: SourceState): boolean {
  const { options, vmHistory } = state;
  if (isLive(options.parameters) || vmHistory === null || vmHistory.lastOwner === options.self)
    return false;
  return vmHistory.lastEpoch === options.parameters.epoch
    ? vmHistory.migratedFrom === options.self
    : hasOnlyStartedElsewhereSince(state);
}

/**
 * A start or another migration needs the VM unregistered, so it proves the arrival. A takeover does
 * not. Events expire oldest first, so none is missing after this migration's.
 */
function hasOnlyStartedElsewhereSince({ options, events }: SourceState): boolean {
  const { guestName, epoch } = options.parameters;
  const acts = events.filter(
    ({ vm, kind, result }) => result === 'done' && (vm === guestName || kind === 'recovery'),
  );
  const commitAt = acts.findIndex(
    (act) => act.kind === 'migration' && act.from === options.self && act.epoch === epoch,
  );
  const isInDoubt = acts.slice(commitAt + 1).some((act) => {
    const hasReturned = act.host === options.self && act.epoch > epoch;
    return hasReturned || ['claim', 'failover', 'recovery'].includes(act.kind);
  });
  return commitAt >= 0 && !isInDoubt;
}

export function stoppedVmKeptError({ options: { parameters, self, to } }: SourceState): DwcpError {
  const { guestName } = parameters;
  const what = `"${guestName}" has had another owner since its migration, and it is unknown whether ${to} had put it in place`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `${self} keeps its files, and a domain's snapshots, which may be the only copy. See what became of the VM with: ${shell`dwcp vm show ${guestName}`}`,
  });
}
