/**
 * Checks that a source QEMU is frozen only after it has sent its device state. Otherwise its
 * destination would wait forever.
 */
import type { GuestLog } from '../../hypervisor/guest-log.ts';

/** Asked after every event, and an event freezes at most one process. */
export function frozenTooEarly({ freezes }: GuestLog): string | null {
  const last = freezes.at(-1);
  return last?.hasUnsentDeviceState
    ? `${last.vm} was frozen at ${last.host} before its devices left`
    : null;
}
