/** Chooses the peers from which a non-voter tries to read the log. */
import { rankFeeders } from './feeders.ts';
import { nameHash } from './name-hash.ts';

export interface LogSourceFacts {
  readonly self: string;
  /** The voters as this host last heard of them. */
  readonly voters: readonly string[];
  /** The hosts assigned to supply this host with the log, best first. See `feedersOf`. */
  readonly feeders: readonly string[];
  readonly peers: readonly string[];
  readonly isDown: (peer: string) => boolean;
  /** How long this host has been without a known leader. */
  readonly leaderlessUs: number;
}

/**
 * How long a host without a leader tries one extra peer as a source of the log. It allows time to
 * connect, and to give up on a source that stays silent.
 */
const SEARCH_TURN_US = 5_000_000;

/**
 * The peers to stay connected to in order to receive the log. They are the assigned sources and
 * then the voters, in order of preference, up to and including the first that is not down.
 */
export function logSources({
  self,
  voters,
  feeders,
  peers,
  isDown,
  leaderlessUs,
}: LogSourceFacts): readonly string[] {
  const salt = nameHash(self, 0);
  const inOrder = [...new Set([...feeders, ...rankFeeders(self, voters)])];
  const firstGood = inOrder.findIndex((peer) => !isDown(peer));
  const sources = firstGood < 0 ? inOrder : inOrder.slice(0, firstGood + 1);
  const turn = Math.floor(leaderlessUs / SEARCH_TURN_US);
  if (turn === 0) return sources;
  // There is still no leader, so also try other peers in turn. The assigned source may be up but
  // have no log to serve, or all voters may have been replaced while this host was offline.
  const searched = [feeders[turn % feeders.length], peers[(salt + turn) % peers.length]];
  return [...sources, ...searched.filter((peer) => peer !== undefined)];
}
