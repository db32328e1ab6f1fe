/**
 * To roll a feature flag out to a percentage of hosts, each host is hashed to one of this many
 * buckets, and hosts below a threshold get the flag. The hash differs for each flag.
 */
import type { Flag } from '../../ports/rollout.ts';
import { seededRandomStream } from '../../util/seeded-stream.ts';

export const BUCKET_COUNT: number = 2 ** 31;

/** A host's bucket for a flag. Never change this hash: hosts on different releases must agree. */
export function bucketOf(flag: Flag, host: string): number {
  const mixCharIntoHash = (hash: number, letter: string): number =>
    seededRandomStream(hash ^ letter.charCodeAt(0)).below(BUCKET_COUNT);
  return [...`${flag}/${host}`].reduce(mixCharIntoHash, 0);
}

/**
 * The bucket threshold that turns the flag on for `percent` of `hosts`. Below 100% it leaves at
 * least one host with the flag and one without, so that their migrations can be compared.
 */
export function bucketThresholdFor(flag: Flag, hosts: readonly string[], percent: number): number {
  if (percent === 100) return BUCKET_COUNT;
  const buckets = hosts.map((host) => bucketOf(flag, host)).sort((a, b) => a - b);
  const count = Math.min(hosts.length - 1, Math.ceil((hosts.length * percent) / 100));
  return buckets[count] ?? 0;
}
