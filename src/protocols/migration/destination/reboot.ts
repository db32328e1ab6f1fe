/**
 * The destination has rebooted since the commit. The VM may have written to its disks here, so it
 * ends like any VM whose host went down. The log then drops it before it can boot, and from that entry
 * on no claim resumes the source's frozen copy.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { recordKey } from '../types.ts';
import type { DestinationState } from './state.ts';

/**
 * Call it once the process is gone, and the log has answered that this migration committed. Returns
 * false if the frozen copy is left to the operator.
 */
export function tryEndAsLostWithHost(state: DestinationState): boolean {
  const { guestName, epoch, staysPaused, options } = state;
  const { self, startCause, bootId, shouldBootLostArrival } = options;
  // A VM that arrived paused was not resumed.
  if (startCause.type !== 'arrived' || staysPaused) return false;
  const { reference, bootId: arrivalBootId = bootId } = startCause.record;
  if (arrivalBootId === bootId || !shouldBootLostArrival?.(guestName, epoch)) return false;
  const what = `"${guestName}" went down with ${self} just after it had migrated there`;
  state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: `Unless it restarts by itself, boot it from its disks: ${shell`dwcp vm start ${guestName}`}`,
  });
  state.hasVmResumeFailed = true;
  state.isLostWithHost = true;
  state.enterPhase('committed', what);
  // This replaces the arrival record, so that the next agent ends the VM if this one dies first.
  const record = { kind: 'guest', value: { reference, epoch } } as const;
  state.emit({ type: 'persist', token: 'guest', key: recordKey('guest', guestName), record });
  return true;
}
