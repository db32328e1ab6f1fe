/**
 * Divides a bandwidth among consumers by weighted max-min fairness (water filling). A `ShareRequest` is
 * one consumer, with a minimum and a maximum share.
 */

export interface ShareRequest {
  readonly weight: number;
  /** The minimum share. It must not exceed `cap`, the maximum. */
  readonly floor: number;
  readonly cap: number;
}

/** The number of bisection steps: one for each bit of a double. */
const BISECTION_STEPS = 64;

/**
 * Returns each consumer's share of `capacity`. If the minimum shares add up to more than the
 * capacity, they are all scaled down in proportion.
 */
export function fairShares(capacity: number, claims: readonly ShareRequest[]): readonly number[] {
  const at = (level: number): readonly number[] =>
    claims.map(({ weight, floor, cap }) => Math.min(cap, Math.max(floor, weight * level)));
  const caps = claims.map(({ cap }) => cap);
  if (sum(caps) <= capacity) return caps;
  const floors = sum(at(0));
  if (floors > capacity) return at(0).map((floor) => (floor * capacity) / floors);
  let [low, high] = [0, capacity / Math.min(...claims.map(({ weight }) => weight))];
  for (let halving = 0; halving < BISECTION_STEPS; halving += 1) {
    const level = (low + high) / 2;
    if (sum(at(level)) <= capacity) low = level;
    else high = level;
  }
  return at(low);
}

export function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0);
}
