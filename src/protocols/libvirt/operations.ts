/** The inputs and effects of a state machine that runs one named operation after the other. */
import type { Outcome } from '../../util/errors.ts';
import type { ProcessInput } from '../vmm/machine.ts';

export type Start = { readonly type: 'start' };

export type OperationInput<Name> = Start | ProcessInput<Name>;

export type OperationEffect<Name> =
  | { readonly type: 'do'; readonly operation: Name }
  | { readonly type: 'done'; readonly outcome: Outcome<void> };
