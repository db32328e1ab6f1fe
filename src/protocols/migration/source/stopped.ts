/**
 * How the source learns that a stopped VM is in place. Until then it may have the only copy of the
 * VM's snapshots. Only the destination's `arrival` event is proof: a destination that has lost its
 * records can also unregister the VM, start it, or report a run.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { isLive } from '../types.ts';
import type { SourceState } from './state.ts';

/**
 * False again after a takeover or a forced recovery, because the destination may be lost. Events
 * expire oldest first, so none is missing after the arrival.
 */
export function hasArrivedStopped({ options, vmHistory }: SourceState): boolean {
  const { parameters, self, listEvents } = options;
  if (isLive(parameters) || vmHistory === null || vmHistory.lastOwner === self) return false;
  const { guestName, epoch } = parameters;
  const acts = (listEvents?.() ?? []).filter(
    ({ vm, kind, result }) => result === 'done' && (vm === guestName || kind === 'recovery'),
  );
  const arrivalAt = acts.findIndex((act) => act.kind === 'arrival' && act.epoch === epoch);
  const isInDoubt = acts.slice(arrivalAt + 1).some((act) => {
    const hasReturned = act.host === self && act.epoch > epoch;
    return hasReturned || ['claim', 'failover', 'recovery'].includes(act.kind);
  });
  return arrivalAt >= 0 && !isInDoubt;
}

export function stoppedVmKeptError({ options: { parameters, self, to } }: SourceState): DwcpError {
  const { guestName } = parameters;
  const what = `"${guestName}" has been declared off or has had another owner since its migration, and it is unknown whether ${to} has it in place`;
  return new DwcpError('ERR_DWCP_NOT_OWNER', what, {
    hint: `${self} keeps its files, and a domain's snapshots, which may be the only copy. See what became of the VM with: ${shell`dwcp vm show ${guestName}`}`,
  });
}
