/** One line for each guest that cannot take the direct road, with the reason. */
import type { GuestStatus } from '../api.ts';

export function describeSlowDataPaths(guests: readonly GuestStatus[]): readonly string[] {
  return guests
    .filter(({ memory }) => memory === 'stream')
    .map(
      ({ name, memoryReason }) =>
        `${name} will migrate through QEMU's migration stream: ${memoryReason}`,
    );
}
