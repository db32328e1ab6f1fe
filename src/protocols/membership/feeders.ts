/**
 * Who passes the log on to a host without a vote. Each voter feeds a bounded number of hosts, the oldest of the group.
 * Those feed all younger hosts:
 *
 *   voters --> the oldest `fedMax` hosts for each voter --> all others
 *
 * Every host computes the same tree from the log. A host that joins changes no other host's feeder.
 */
import { nameHash } from './name-hash.ts';

export interface FeedingGroup {
  readonly voters: readonly string[];
  /** The hosts without a vote, in the order in which they joined. */
  readonly others: readonly string[];
  /** Hosts that one host feeds. Feeders take more only when all of them are full. */
  readonly fedMax: number;
}

/** Feeders without a vote that a host tries before it turns to the voters. */
const TRIED_MAX = 3;

/** The host's own feeder, then those that stand in. A host that the log does not have yet is fed by voters. */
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

/** The hosts `before` choose first. Each host takes its favourite among the feeders that have room. */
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

/** Each host has an order of its own, so the hosts of a dead feeder spread over the others. */
export function rankedBy(host: string, feeders: readonly string[]): readonly string[] {
  const salt = nameHash(host, 0);
  return feeders.toSorted((a, b) => nameHash(a, salt) - nameHash(b, salt));
}
