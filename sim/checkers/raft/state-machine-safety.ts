import type { Entry } from '../../../src/protocols/raft/data.ts';
import type { RaftChecker } from './checker.ts';
import { sameEntry } from './same-entry.ts';

/** Checks that no two state machines apply different entries at the same index. */
export function stateMachineSafety(): RaftChecker {
  const applied = new Map<number, Entry>();
  return {
    name: 'state-machine-safety',
    applied: ({ id }, entry) => {
      const first = applied.get(entry.index);
      if (first === undefined) applied.set(entry.index, entry);
      else if (!sameEntry(first, entry)) return `${id} applied another ${entry.index}`;
      return null;
    },
  };
}
