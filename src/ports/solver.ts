import type { Completion } from '../util/errors.ts';

/** Solves a mixed-integer program in the LP format. Null: no solution was found in time. */
export type Solver = (model: string, done: Completion<Solution | null>) => void;

export interface Solution {
  /**
   * True if the solver proved that no solution is cheaper by 0.5 or more. False if it timed out
   * first.
   */
  readonly isProven: boolean;
  readonly cost: number;
  /** The names of the variables that have the value 1 in this solution. */
  readonly ones: ReadonlySet<string>;
}
