import type { Configuration } from '../../../src/protocols/raft/data.ts';

/**
 * True if `holds` is true for a majority of the voters, in both halves of a joint configuration.
 */
export function isOfMajority(
  { voters, votersOutgoing }: Configuration,
  holds: (id: number) => boolean,
): boolean {
  return [voters, votersOutgoing].every(
    (half) => half.size === 0 || [...half].filter(holds).length * 2 > half.size,
  );
}
