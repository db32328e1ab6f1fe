/** Maps the memory of the built-in test VM (a "memory guest") into the agent's process. */
import { closeSync, constants, openSync } from 'node:fs';
import { mapRegion, type NativeRegion } from '../../native.ts';
import type { GuestProcessInfo } from './control.ts';

/** Maps the memory through /proc, which requires the guest's user or root. */
export function mapGuestMemory(process: GuestProcessInfo): NativeRegion {
  const fd = openSync(`/proc/${process.pid}/fd/${process.memoryFd}`, constants.O_RDWR);
  try {
    return mapRegion({ fd, sizeBytes: process.sizeBytes, offsetBytes: 0 });
  } finally {
    closeSync(fd);
  }
}
