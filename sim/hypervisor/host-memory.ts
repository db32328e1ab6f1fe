/** The memory of a simulated machine, and how much of it the declared sizes of its VMs leave. */
import { DwcpError } from '../../src/util/errors.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { HostGuests } from './host-guests.ts';

export function freeBytesOf({ memoryBytes, liveProcesses }: HostGuests): number {
  const usedBytes = liveProcesses.reduce((sum, { declaredBytes = 0 }) => sum + declaredBytes, 0);
  return Math.max(0, memoryBytes - usedBytes);
}

/** Null if the host has the memory to receive the VM. */
export function noRoomError(guests: HostGuests, vm: string): DwcpError | null {
  const neededBytes = guests.world.declaredBytesByVm?.get(vm) ?? 0;
  const freeBytes = freeBytesOf(guests);
  if (neededBytes <= freeBytes) return null;
  const what = `"${vm}" needs ${formatBytes(neededBytes)}, and ${formatBytes(freeBytes)} are free and unreserved on the destination`;
  return new DwcpError('ERR_DWCP_NO_ROOM', what, {
    hint: 'Free memory on the destination, or choose another host.',
  });
}
