/**
 * The distribution tree of the log. A feeder is the host from which a non-voter reads the log. Each
 * voter feeds a bounded number of the earliest-joined non-voters, and those feed all later ones:
 *
 *   voters --> the oldest `fanOutMax` hosts for each voter --> all others
 *
 * Every host computes the same tree from the log. A joining host changes no other host's feeder.
 */
import { nameHash } from './name-hash.ts';

export interface LogFeederTopology {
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
const FEEDER_CANDIDATES_MAX = 3;

/**
 * The hosts from which `self` should read the replicated log: its assigned source first, then the
 * fallbacks. A host that the log does not list yet uses the voters.
 */
export function logFeedersOf(
  self: string,
  { voters, nonVoters, fanOutMax }: LogFeederTopology,
): readonly string[] {
  const hostsFedByVoters = nonVoters.slice(0, voters.length * fanOutMax);
  const ownNonVoterIndex = nonVoters.indexOf(self);
  if (ownNonVoterIndex < hostsFedByVoters.length)
    return assignFeeders(
      self,
      hostsFedByVoters.slice(0, Math.max(0, ownNonVoterIndex)),
      voters,
      fanOutMax,
    );
  return assignFeeders(
    self,
    nonVoters.slice(hostsFedByVoters.length, ownNonVoterIndex),
    hostsFedByVoters,
    fanOutMax,
  ).slice(0, FEEDER_CANDIDATES_MAX);
}

/**
 * Orders the possible log sources (`feeders`) for `self`, best first. The hosts in
 * `hostsChoosingFirst` choose first, each taking its top-ranked source that serves fewer than
 * `fanOutMax` hosts.
 */
function assignFeeders(
  self: string,
  hostsChoosingFirst: readonly string[],
  feeders: readonly string[],
  fanOutMax: number,
): readonly string[] {
  const freeSlotsByFeeder = new Map(feeders.map((feeder) => [feeder, fanOutMax]));
  for (const host of hostsChoosingFirst) {
    const feeder = topRankedFeeder(host, freeSlotsByFeeder.keys());
    if (feeder === null) break;
    const remainingCapacity = (freeSlotsByFeeder.get(feeder) ?? 0) - 1;
    if (remainingCapacity > 0) freeSlotsByFeeder.set(feeder, remainingCapacity);
    else freeSlotsByFeeder.delete(feeder);
  }
  const assignedFeeder = topRankedFeeder(self, freeSlotsByFeeder.keys());
  const fallbackFeeders = rankFeeders(self, feeders).filter((feeder) => feeder !== assignedFeeder);
  return assignedFeeder === null ? fallbackFeeders : [assignedFeeder, ...fallbackFeeders];
}

function topRankedFeeder(host: string, feeders: Iterable<string>): string | null {
  const salt = nameHash(host, 0);
  let bestFeeder: string | null = null;
  let bestRank = Number.POSITIVE_INFINITY;
  for (const feeder of feeders) {
    const rank = nameHash(feeder, salt);
    if (rank < bestRank) [bestFeeder, bestRank] = [feeder, rank];
  }
  return bestFeeder;
}

/**
 * Ranks the possible log sources for `host` by rendezvous hashing. Each host gets its own order, so
 * when a source dies, its readers spread evenly over the others.
 */
export function rankFeeders(host: string, feeders: readonly string[]): readonly string[] {
  const salt = nameHash(host, 0);
  return feeders.toSorted((a, b) => nameHash(a, salt) - nameHash(b, salt));
}
