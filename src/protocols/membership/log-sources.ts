/** Through which peers a host without a vote tries to hear the log. Names share such hosts out among the voters. */
import { nameHash } from './name-hash.ts';

export interface LogSituation {
  readonly self: string;
  /** The voters as this host last heard of them. */
  readonly voters: readonly string[];
  readonly peers: readonly string[];
  readonly isDown: (peer: string) => boolean;
  /** For how long this host has known no leader. */
  readonly leaderlessUs: number;
}

/** Time for a link to come up, and for the follower to give up on a silent peer. */
const SEARCH_TURN_US = 5_000_000;

/** The host's own voter, and the next ones for as long as those before are down. */
export function logSources({
  self,
  voters,
  peers,
  isDown,
  leaderlessUs,
}: LogSituation): readonly string[] {
  const salt = nameHash(self, 0);
  const inOrder = [...voters].sort((a, b) => nameHash(a, salt) - nameHash(b, salt));
  const firstGood = inOrder.findIndex((voter) => !isDown(voter));
  const sources = firstGood < 0 ? inOrder : inOrder.slice(0, firstGood + 1);
  const turn = Math.floor(leaderlessUs / SEARCH_TURN_US);
  if (turn === 0) return sources;
  // A voter may answer and feed nothing, or all voters were replaced while this host was away.
  const searched = [inOrder[turn % inOrder.length], peers[(salt + turn) % peers.length]];
  return [...sources, ...searched.filter((peer) => peer !== undefined)];
}
