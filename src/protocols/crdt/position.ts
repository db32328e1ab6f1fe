/**
 * The position of an item in a list CRDT. Positions are totally ordered, and there is always
 * another between any two. An item therefore needs neither a predecessor nor a tombstone, and
 * deltas may arrive in any order.
 */
import { compareDots, type Dot } from './causal-context.ts';

type Step = readonly [digit: number, by: Dot];

/** Compared lexicographically: a position sorts before any position that it is a prefix of. */
export type Position = readonly Step[];

export function comparePositions(a: Position, b: Position): number {
  for (const [depth, step] of a.entries()) {
    const other = b[depth];
    const order = other === undefined ? 1 : compareSteps(step, other);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

/** A position between two others. An empty bound means the start or the end of the list. */
export function positionBetween(
  [low, ...lower]: Position,
  [high, ...higher]: Position,
  by: Dot,
): Position {
  if (low === undefined) return [[(high?.[0] ?? 1) - 1, by]];
  if (high === undefined || high[0] - low[0] > 1) return [[low[0] + 1, by]];
  return [low, ...positionBetween(lower, compareSteps(low, high) === 0 ? higher : [], by)];
}

function compareSteps([digitA, a]: Step, [digitB, b]: Step): number {
  return digitA - digitB || compareDots(a, b);
}
