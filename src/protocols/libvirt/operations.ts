/** The inputs and effects of a state machine that runs one named operation after the other. */
import type { Outcome } from '../../util/errors.ts';
import type { ProcessInput } from '../vmm/machine.ts';

export type StartInput = { readonly type: 'start' };

export type OperationInput<Name> = StartInput | ProcessInput<Name>;

export type OperationEffect<Name> =
  | { readonly type: 'do'; readonly operation: Name }
  | { readonly type: 'done'; readonly outcome: Outcome<void> };
