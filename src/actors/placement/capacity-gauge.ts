/**
 * The memory that this host has for guests. Finding that out reads all of `/proc` in the agent's thread, which must not happen
 * at every beat of a plan, nor while a guest stands still for its move.
 */
import type { HostFacts } from '../../protocols/placement/cluster.ts';
import type { NodeView } from '../node/view.ts';
import type { HostCapacity } from './own-facts.ts';

type Reading = Pick<HostFacts, 'memoryBytes' | 'machine'>;

const LASTS_US = 2_000_000;
/** A move changes what guests have and what is free, but hardly their sum. */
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
