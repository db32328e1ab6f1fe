/**
 * Caches how much memory this host has for VMs. Measuring it reads all of `/proc` on the agent's
 * main thread, which is too slow to do at every step of a plan, or while a VM is paused for
 * switchover.
 */

import type { QemuCapabilityProbe } from '../../ports/vmm/host.ts';
import type { HostFacts, VmFacts } from '../../protocols/placement/cluster.ts';
import { isUnfinished, type NodeView } from '../view/view.ts';

export type CapacityReading = Pick<HostFacts, 'memoryBytes' | 'machine'> &
  Pick<HostCapacity, 'processors'>;

const CACHE_TTL_WHEN_IDLE_US = 2_000_000;
/**
 * How long a measurement stays cached during a migration or a start. This can be long, because either
 * changes the VMs' memory and the free memory, but hardly their sum, which is what is cached.
 */
const CACHE_TTL_WHEN_BUSY_US = 60_000_000;

export function cachedCapacityReader(
  view: NodeView,
  capacity: () => HostCapacity,
): (nowUs: number) => CapacityReading {
  let lastReading: CapacityReading | null = null;
  let readAtUs = 0;
  return (nowUs) => {
    const isBusy = view.startingVms.size > 0 || [...view.migrations.values()].some(isUnfinished);
    const ttlUs = isBusy ? CACHE_TTL_WHEN_BUSY_US : CACHE_TTL_WHEN_IDLE_US;
    if (lastReading !== null && nowUs - readAtUs < ttlUs) return lastReading;
    const { freeMemoryBytes, machine, processors } = capacity();
    const launched = startingVms(view).filter(({ name }) => view.startingVms.get(name)?.pid);
    const vms = [...view.guests.values(), ...launched];
    const usedBytes = vms.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
    const held = sumBytes(heldMigrationBytesByVm(view));
    const memoryBytes = Math.max(0, freeMemoryBytes) + usedBytes + held;
    lastReading = { memoryBytes, machine, processors };
    readAtUs = nowUs;
    return lastReading;
  };
}

/** The memory that held migrations have reserved on this host, by VM. A reading includes it. */
export function heldMigrationBytesByVm({
  migrations,
  guests,
}: NodeView): Readonly<Record<string, number>> {
  const held = [...migrations.values()].filter(
    ({ side, hold, guest }) => side === 'destination' && hold !== null && !guests.has(guest),
  );
  return Object.fromEntries(held.map(({ guest, totalBytes }) => [guest, totalBytes]));
}

export function startingVms({ startingVms, guests }: NodeView): readonly VmFacts[] {
  return [...startingVms.values()]
    .map(({ facts }) => facts)
    .filter(({ name }) => !guests.has(name));
}

export function sumBytes(copies: Readonly<Record<string, number>>): number {
  return Object.values(copies).reduce((sum, bytes) => sum + bytes, 0);
}

export interface HostCapacity {
  /** Memory that is still available for VMs. */
  readonly freeMemoryBytes: number;
  /** The properties of this host that VMs may require, as in {@link HostFacts}. */
  readonly machine: HostFacts['machine'];
  /** Absent if they set no limit, as in the simulator. */
  readonly processors?: number | undefined;
  /** Queries the capabilities of this host's QEMU. Always the same object; absent without QEMU. */
  readonly probe?: QemuCapabilityProbe;
}
