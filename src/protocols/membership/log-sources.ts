/** Chooses the peers from which a non-voter tries to read the log. */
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
  /** How long this host has been without a known leader. */
  readonly leaderlessUs: number;
}

/** Time for a link to come up, and for the follower to give up on a silent peer. */
const SEARCH_TURN_US = 5_000_000;

/** This host's feeders and then the voters, in order, up to the first one that is not down. */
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
  // Still no leader, so also try other peers in turn. A feeder may be up but have no log to serve,
  // or all voters may have been replaced while this host was offline.
  const searched = [feeders[turn % feeders.length], peers[(salt + turn) % peers.length]];
  return [...sources, ...searched.filter((peer) => peer !== undefined)];
}
