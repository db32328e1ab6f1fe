import type { RaftChecker } from './checker.ts';

/**
 * Checks that a leader starts a configuration change only after its previous one is committed.
 * Majorities that are two changes apart need not overlap.
 */
export function oneChange(): RaftChecker {
  let committed = 0;
  /** The index of each term's newest change. */
  const changes = new Map<number, number>();
  return {
    name: 'one-change',
    committed: ({ through }) => {
      committed = through;
      return null;
    },
    wrote: ({ id }, { kind, index, term }) => {
      if (kind !== 'configuration') return null;
      const before = changes.get(term) ?? 0;
      if (index <= before) return null;
      changes.set(term, index);
      return before > committed
        ? `${id} changes the membership at ${index}, and ${before} is not committed`
        : null;
    },
  };
}
