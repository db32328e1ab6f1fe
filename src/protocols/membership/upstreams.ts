/**
 * The distribution tree of the log. An upstream is the host from which a non-voter reads the log. Each
 * voter feeds a bounded number of the earliest-joined non-voters, and those feed all later ones:
 *
 *   voters --> the oldest `fanOutMax` hosts for each voter --> all others
 *
 * Every host computes the same tree from the log. A joining host changes no other host's upstream.
 */
import { nameHash } from './name-hash.ts';

export interface LogUpstreamTopology {
  readonly voters: readonly string[];
  /** The hosts without a vote, in the order in which they joined. */
  readonly nonVoters: readonly string[];
  /**
   * The most hosts to which one host forwards the replicated log. It is exceeded only when every
   * host that could forward the log has reached this limit.
   */
  readonly fanOutMax: number;
}

/** How many non-voters a host tries as its source of the log before it falls back to the voters. */
const UPSTREAM_CANDIDATES_MAX = 3;

/**
 * The hosts from which `self` should read the replicated log: its assigned source first, then the
 * fallbacks. A host that the log does not list yet uses the voters.
 */
export function logUpstreamsOf(
  self: string,
  { voters, nonVoters, fanOutMax }: LogUpstreamTopology,
): readonly string[] {
  const hostsFedByVoters = nonVoters.slice(0, voters.length * fanOutMax);
  const ownNonVoterIndex = nonVoters.indexOf(self);
  if (ownNonVoterIndex < hostsFedByVoters.length)
    return assignUpstreams(
      self,
      hostsFedByVoters.slice(0, Math.max(0, ownNonVoterIndex)),
      voters,
      fanOutMax,
    );
  return assignUpstreams(
    self,
    nonVoters.slice(hostsFedByVoters.length, ownNonVoterIndex),
    hostsFedByVoters,
    fanOutMax,
  ).slice(0, UPSTREAM_CANDIDATES_MAX);
}

/**
 * Orders the possible log sources (`upstreams`) for `self`, best first. The hosts in
 * `hostsChoosingFirst` choose first, each taking its top-ranked source that serves fewer than
 * `fanOutMax` hosts.
 */
function assignUpstreams(
  self: string,
  hostsChoosingFirst: readonly string[],
  upstreams: readonly string[],
  fanOutMax: number,
): readonly string[] {
  const freeSlotsByUpstream = new Map(upstreams.map((upstream) => [upstream, fanOutMax]));
  for (const host of hostsChoosingFirst) {
    const upstream = topRankedUpstream(host, freeSlotsByUpstream.keys());
    if (upstream === null) break;
    const remainingCapacity = (freeSlotsByUpstream.get(upstream) ?? 0) - 1;
    if (remainingCapacity > 0) freeSlotsByUpstream.set(upstream, remainingCapacity);
    else freeSlotsByUpstream.delete(upstream);
  }
  const assignedUpstream = topRankedUpstream(self, freeSlotsByUpstream.keys());
  const fallbackUpstreams = rankUpstreams(self, upstreams).filter(
    (upstream) => upstream !== assignedUpstream,
  );
  return assignedUpstream === null ? fallbackUpstreams : [assignedUpstream, ...fallbackUpstreams];
}

function topRankedUpstream(host: string, upstreams: Iterable<string>): string | null {
  const salt = nameHash(host, 0);
  let bestUpstream: string | null = null;
  let bestRank = Number.POSITIVE_INFINITY;
  for (const upstream of upstreams) {
    const rank = nameHash(upstream, salt);
    if (rank < bestRank) [bestUpstream, bestRank] = [upstream, rank];
  }
  return bestUpstream;
}

/**
 * Ranks the possible log sources for `host` by rendezvous hashing. Each host gets its own order, so
 * when a source dies, its readers spread evenly over the others.
 */
export function rankUpstreams(host: string, upstreams: readonly string[]): readonly string[] {
  const salt = nameHash(host, 0);
  return upstreams.toSorted((a, b) => nameHash(a, salt) - nameHash(b, salt));
}
