/**
 * The place of an item in a list. Positions are totally ordered, and another fits between any two. An item so needs
 * neither its predecessor nor a tombstone, and deltas may come in any order.
 */
import { compareDots, type Dot } from './causal-context.ts';

type Step = readonly [digit: number, by: Dot];

/** Compared step by step. A position comes before all that it is the beginning of. */
export type Position = readonly Step[];

export function comparePositions(a: Position, b: Position): number {
  for (const [depth, step] of a.entries()) {
    const other = b[depth];
    const order = other === undefined ? 1 : compareSteps(step, other);
    if (order !== 0) return order;
  }
  return a.length - b.length;
}

/** An empty position stands for the end of the list on its side. */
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
