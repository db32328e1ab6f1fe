/** Through which peers a host without a vote tries to hear the log. */
import { rankedBy } from './feeders.ts';
import { nameHash } from './name-hash.ts';

export interface LogSituation {
  readonly self: string;
  /** The voters as this host last heard of them. */
  readonly voters: readonly string[];
  /** See `feedersOf`. */
  readonly feeders: readonly string[];
  readonly peers: readonly string[];
  readonly isDown: (peer: string) => boolean;
  /** For how long this host has known no leader. */
  readonly leaderlessUs: number;
}

/** Time for a link to come up, and for the follower to give up on a silent peer. */
const SEARCH_TURN_US = 5_000_000;

/** The host's own feeder, and the next feeders and voters for as long as those before are down. */
export function logSources({
  self,
  voters,
  feeders,
  peers,
  isDown,
  leaderlessUs,
}: LogSituation): readonly string[] {
  const salt = nameHash(self, 0);
  const inOrder = [...new Set([...feeders, ...rankedBy(self, voters)])];
  const firstGood = inOrder.findIndex((peer) => !isDown(peer));
  const sources = firstGood < 0 ? inOrder : inOrder.slice(0, firstGood + 1);
  const turn = Math.floor(leaderlessUs / SEARCH_TURN_US);
  if (turn === 0) return sources;
  // A feeder may answer and feed nothing, or all voters were replaced while this host was away.
  const searched = [feeders[turn % feeders.length], peers[(salt + turn) % peers.length]];
  return [...sources, ...searched.filter((peer) => peer !== undefined)];
}
