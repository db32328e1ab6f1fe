/** A QEMU is frozen only after its devices left. A frozen QEMU writes nothing, so its destination would wait in vain. */
import type { GuestLog } from '../../hypervisor/guest-log.ts';

/** Asked after every event, and an event freezes at most one process. */
export function frozenTooEarly({ freezes }: GuestLog): string | null {
  const last = freezes.at(-1);
  return last?.owesDevices ? `${last.vm} was frozen at ${last.host} before its devices left` : null;
}
