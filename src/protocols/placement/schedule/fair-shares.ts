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
export function fairShares(capacity: number, requests: readonly ShareRequest[]): readonly number[] {
  const sharesAtLevel = (level: number): readonly number[] =>
    requests.map(({ weight, floor, cap }) => Math.min(cap, Math.max(floor, weight * level)));
  const maxShares = requests.map(({ cap }) => cap);
  if (sum(maxShares) <= capacity) return maxShares;
  const minShareSum = sum(sharesAtLevel(0));
  if (minShareSum > capacity)
    return sharesAtLevel(0).map((minShare) => (minShare * capacity) / minShareSum);
  let [low, high] = [0, capacity / Math.min(...requests.map(({ weight }) => weight))];
  for (let bisectionStep = 0; bisectionStep < BISECTION_STEPS; bisectionStep += 1) {
    const level = (low + high) / 2;
    if (sum(sharesAtLevel(level)) <= capacity) low = level;
    else high = level;
  }
  return sharesAtLevel(low);
}

export function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0);
}
