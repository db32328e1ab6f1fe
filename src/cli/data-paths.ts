/**
 * Returns one line, with the reason, for each VM that cannot migrate over the direct path (shared
 * RAM).
 */
import type { GuestStatus } from '../api.ts';

export function describeSlowDataPaths(guests: readonly GuestStatus[]): readonly string[] {
  return guests
    .filter(({ memory }) => memory === 'stream')
    .map(
      ({ name, memoryReason }) =>
        `${name} will migrate through QEMU's migration stream: ${memoryReason}`,
    );
}
