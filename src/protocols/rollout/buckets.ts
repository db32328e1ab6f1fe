/**
 * Each flag hashes the hosts into buckets in its own order. A percentage is a threshold on the
 * bucket.
 */
import type { Flag } from '../../ports/rollout.ts';
import { seededStream } from '../../util/seeded-stream.ts';

export const BUCKETS: number = 2 ** 31;

/** Part of the protocol: every release has to give a host the same bucket. */
export function bucketOf(flag: Flag, host: string): number {
  const mix = (hash: number, letter: string): number =>
    seededStream(hash ^ letter.charCodeAt(0)).below(BUCKETS);
  return [...`${flag}/${host}`].reduce(mix, 0);
}

/**
 * The bucket threshold that selects `percent` of `hosts`. Below 100% it leaves at least one host on
 * each side, because the comparison needs both.
 */
export function cutFor(flag: Flag, hosts: readonly string[], percent: number): number {
  if (percent === 100) return BUCKETS;
  const buckets = hosts.map((host) => bucketOf(flag, host)).sort((a, b) => a - b);
  const count = Math.min(hosts.length - 1, Math.ceil((hosts.length * percent) / 100));
  return buckets[count] ?? 0;
}
