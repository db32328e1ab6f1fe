/** A state machine that does one thing at a time. Each phase names the operation that it waits for. */
import type { Outcome } from '../../util/errors.ts';

export type Next<Operation extends string> =
  | { readonly type: 'do'; readonly operation: Operation }
  | { readonly type: 'done'; readonly outcome: Outcome<void> };

export interface Sequence<Operation extends string> {
  /** Takes the outcome of the last operation. The first call gets a success. */
  step(outcome: Outcome<unknown>): Next<Operation>;
}
