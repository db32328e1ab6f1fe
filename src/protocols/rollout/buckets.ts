/** Buckets: each flag puts the hosts in an order of its own, and a percentage is a cut through that order. */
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
 * The bucket below which `percent` of `hosts` lie. Below 100 % at least one host lies on either side, since a
 * comparison needs both.
 */
export function cutFor(flag: Flag, hosts: readonly string[], percent: number): number {
  if (percent === 100) return BUCKETS;
  const buckets = hosts.map((host) => bucketOf(flag, host)).sort((a, b) => a - b);
  const count = Math.min(hosts.length - 1, Math.ceil((hosts.length * percent) / 100));
  return buckets[count] ?? 0;
}
