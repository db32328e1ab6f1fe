/**
 * The position of an item in a list CRDT. Positions are totally ordered, and there is always
 * another between any two. An item therefore needs neither a predecessor nor a tombstone, and
 * deltas may arrive in any order.
 */
import { compareDots, type Dot } from './causal-context.ts';

type PositionSegment = readonly [digit: number, dot: Dot];

/** Compared lexicographically: a position sorts before any position that it is a prefix of. */
export type Position = readonly PositionSegment[];

export function comparePositions(a: Position, b: Position): number {
  for (const [depth, step] of a.entries()) {
    const other = b[depth];
    const order = other === undefined ? 1 : compareSegments(step, other);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

/** A position between two others. An empty bound means the start or the end of the list. */
export function positionBetween(
  [low, ...lowRest]: Position,
  [high, ...highRest]: Position,
  dot: Dot,
): Position {
  if (low === undefined) return [[(high?.[0] ?? 1) - 1, dot]];
  if (high === undefined || high[0] - low[0] > 1) return [[low[0] + 1, dot]];
  return [low, ...positionBetween(lowRest, compareSegments(low, high) === 0 ? highRest : [], dot)];
}

function compareSegments([digitA, a]: PositionSegment, [digitB, b]: PositionSegment): number {
  return digitA - digitB || compareDots(a, b);
}
