/**
 * The distribution tree of the log. A feeder is the host from which a non-voter reads the log. Each
 * voter feeds a bounded number of the earliest-joined non-voters, and those feed all later ones:
 *
 *   voters --> the oldest `fedMax` hosts for each voter --> all others
 *
 * Every host computes the same tree from the log. A joining host changes no other host's feeder.
 */
import { nameHash } from './name-hash.ts';

export interface FeedingGroup {
  readonly voters: readonly string[];
  /** The hosts without a vote, in the order in which they joined. */
  readonly others: readonly string[];
  /**
   * The most hosts to which one host forwards the replicated log. It is exceeded only when every
   * host that could forward the log has reached this limit.
   */
  readonly fedMax: number;
}

/** How many non-voters a host tries as its source of the log before it falls back to the voters. */
const TRIED_MAX = 3;

/**
 * The hosts from which `self` should read the replicated log: its assigned source first, then the
 * fallbacks. A host that the log does not list yet uses the voters.
 */
export function feedersOf(
  self: string,
  { voters, others, fedMax }: FeedingGroup,
): readonly string[] {
  const oldest = others.slice(0, voters.length * fedMax);
  const place = others.indexOf(self);
  if (place < oldest.length)
    return choice(self, oldest.slice(0, Math.max(0, place)), voters, fedMax);
  return choice(self, others.slice(oldest.length, place), oldest, fedMax).slice(0, TRIED_MAX);
}

/**
 * Orders the possible log sources (`feeders`) for `self`, best first. The hosts in `before` choose
 * first, each taking its top-ranked source that serves fewer than `fedMax` hosts.
 */
function choice(
  self: string,
  before: readonly string[],
  feeders: readonly string[],
  fedMax: number,
): readonly string[] {
  const room = new Map(feeders.map((feeder) => [feeder, fedMax]));
  for (const host of before) {
    const feeder = favouriteOf(host, room.keys());
    if (feeder === null) break;
    const left = (room.get(feeder) ?? 0) - 1;
    if (left > 0) room.set(feeder, left);
    else room.delete(feeder);
  }
  const own = favouriteOf(self, room.keys());
  const rest = rankedBy(self, feeders).filter((feeder) => feeder !== own);
  return own === null ? rest : [own, ...rest];
}

function favouriteOf(host: string, feeders: Iterable<string>): string | null {
  const salt = nameHash(host, 0);
  let favourite: string | null = null;
  let best = Number.POSITIVE_INFINITY;
  for (const feeder of feeders) {
    const rank = nameHash(feeder, salt);
    if (rank < best) [favourite, best] = [feeder, rank];
  }
  return favourite;
}

/**
 * Ranks the possible log sources for `host` by rendezvous hashing. Each host gets its own order, so
 * when a source dies, its readers spread evenly over the others.
 */
export function rankedBy(host: string, feeders: readonly string[]): readonly string[] {
  const salt = nameHash(host, 0);
  return feeders.toSorted((a, b) => nameHash(a, salt) - nameHash(b, salt));
}
