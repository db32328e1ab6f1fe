import type { RaftChecker } from './checker.ts';

/** Checks that each session command is applied once, at the same index on every replica. */
export function appliedOnce(): RaftChecker {
  const done = new Map<string, number>();
  return {
    name: 'applied-once',
    did: ({ id }, index, command) => {
      const first = done.get(command) ?? index;
      done.set(command, first);
      return first === index
        ? null
        : `${id} did ${command} at ${index}, and it was done at ${first}`;
    },
  };
}
