import type { RaftChecker } from './checker.ts';

/** Checks that a replica's commit index never decreases between restarts. */
export function commitNeverRegresses(): RaftChecker {
  const commits = new Map<number, number>();
  return {
    name: 'commit-never-regresses',
    // The commit index is persisted lazily, so a crash may lose its latest value.
    started: ({ id }) => {
      commits.delete(id);
      return null;
    },
    reportedCommit: ({ id }, commit) => {
      const before = commits.get(id) ?? 0;
      commits.set(id, commit);
      return commit < before ? `${id} went from ${before} back to ${commit}` : null;
    },
  };
}
