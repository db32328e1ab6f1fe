/**
 * Caches how much memory this host has for VMs. Measuring it reads all of `/proc` on the agent's
 * main thread, which is too slow to do at every step of a plan, or while a VM is paused for
 * switchover.
 */
import type { HostFacts, VmFacts } from '../../protocols/placement/cluster.ts';
import type { NodeView } from '../view/view.ts';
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
    const vms = [...view.guests.values(), ...startingVms(view)];
    const taken = vms.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
    const held = totalOf(heldCopies(view));
    last = { memoryBytes: Math.max(0, roomBytes) + taken + held, machine };
    readUs = nowUs;
    return last;
  };
}

/** The memory that held migrations have reserved on this host, by VM. A reading includes it. */
export function heldCopies({ migrations, guests }: NodeView): Readonly<Record<string, number>> {
  const held = [...migrations.values()].filter(
    ({ side, hold, guest }) => side === 'destination' && hold !== null && !guests.has(guest),
  );
  return Object.fromEntries(held.map(({ guest, totalBytes }) => [guest, totalBytes]));
}

export function startingVms({ starting, guests }: NodeView): readonly VmFacts[] {
  return [...starting.values()].map(({ facts }) => facts).filter(({ name }) => !guests.has(name));
}

export function totalOf(copies: Readonly<Record<string, number>>): number {
  return Object.values(copies).reduce((sum, bytes) => sum + bytes, 0);
}
