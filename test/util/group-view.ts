import type { GroupView } from '../../src/ports/group/ownership.ts';

/** What a host reports about a cluster that runs Raft and has no fault. */
export const HEALTHY_RAFT_CLUSTER: Pick<GroupView, 'consensus' | 'cluster'> = {
  consensus: { engine: 'raft', era: 1, sinceMs: null, why: 'bootstrap', motions: [], reputes: [] },
  cluster: {
    identity: 'ab'.repeat(16),
    upgradeWaitsFor: [],
    disagreeing: [],
    isOutvoted: false,
    problem: null,
  },
};
