/** Chooses the peers from which a non-voter tries to read the log. */

import { nameHash } from './name-hash.ts';
import { rankUpstreams } from './upstreams.ts';

export interface LogSourceFacts {
  readonly self: string;
  /** The voters as this host last heard of them. */
  readonly voters: readonly string[];
  /** The hosts assigned to supply this host with the log, best first. See `logUpstreamsOf`. */
  readonly upstreams: readonly string[];
  readonly peers: readonly string[];
  readonly isDown: (peer: string) => boolean;
  /** How long this host has been without a known leader. */
  readonly leaderlessUs: number;
}

/**
 * How long a host without a leader tries one extra peer as a source of the log. It allows time to
 * connect, and to give up on a source that stays silent.
 */
const EXTRA_SOURCE_ROTATION_US = 5_000_000;

/**
 * The peers to stay connected to in order to receive the log. They are the assigned sources and
 * then the voters, in order of preference, up to and including the first that is not down.
 */
export function chooseLogSources({
  self,
  voters,
  upstreams,
  peers,
  isDown,
  leaderlessUs,
}: LogSourceFacts): readonly string[] {
  const salt = nameHash(self, 0);
  const rankedSources = [...new Set([...upstreams, ...rankUpstreams(self, voters)])];
  const firstUpIndex = rankedSources.findIndex((peer) => !isDown(peer));
  const sources = firstUpIndex < 0 ? rankedSources : rankedSources.slice(0, firstUpIndex + 1);
  const searchRound = Math.floor(leaderlessUs / EXTRA_SOURCE_ROTATION_US);
  if (searchRound === 0) return sources;
  // There is still no leader, so also try other peers in turn. The assigned source may be up but
  // have no log to serve, or all voters may have been replaced while this host was offline.
  const extraSources = [
    upstreams[searchRound % upstreams.length],
    peers[(salt + searchRound) % peers.length],
  ];
  return [...sources, ...extraSources.filter((peer) => peer !== undefined)];
}
