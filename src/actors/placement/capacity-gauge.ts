/**
 * Caches how much memory this host has for VMs. Measuring it reads all of `/proc` on the agent's
 * main thread, which is too slow to do at every step of a plan, or while a VM is paused for
 * switchover.
 */
import type { HostFacts } from '../../protocols/placement/cluster.ts';
import type { NodeView } from '../node/view.ts';
import type { HostCapacity } from './own-facts.ts';

type Reading = Pick<HostFacts, 'memoryBytes' | 'machine'>;

const LASTS_US = 2_000_000;
/**
 * How long a measurement stays cached during a migration. This can be long, because a migration
 * changes the VMs' memory and the free memory, but hardly their sum, which is what is cached.
 */
const LASTS_DURING_MOVES_US = 60_000_000;
const ENDED = ['completed', 'failed', 'cancelled'];

export function capacityGauge(
  view: NodeView,
  capacity: () => HostCapacity,
): (nowUs: number) => Reading {
  let last: Reading | null = null;
  let readUs = 0;
  return (nowUs) => {
    const isQuiet = [...view.migrations.values()].every(({ phase }) => ENDED.includes(phase));
    if (last !== null && nowUs - readUs < (isQuiet ? LASTS_US : LASTS_DURING_MOVES_US)) return last;
    const { roomBytes, machine } = capacity();
    const taken = [...view.guests.values()].reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
    last = { memoryBytes: Math.max(0, roomBytes) + taken, machine };
    readUs = nowUs;
    return last;
  };
}
