/** Validates `CallOptions` and `GuardOptions`, which may come from plain JavaScript. */

import { z } from 'zod';
import { described } from '../../util/input/schemas.ts';
import { validateInput } from '../../util/input/validate.ts';
import type { CallOptions } from '../../util/pending-calls.ts';
import { leaseSchema } from '../schemas.ts';

export const CALL_OPTIONS = {
  signal: z.instanceof(AbortSignal, { error: 'an AbortSignal' }).optional(),
  // Unlike `z.number`, it accepts Infinity.
  timeoutMs: z
    .custom<number>(
      (ms) => typeof ms === 'number' && ms >= 0,
      'a number of milliseconds, 0 or more',
    )
    .optional(),
};

export const GUARD_OPTIONS = {
  ifHeld: described(
    'the lease that node.elect passed to its callback, or a copy of it',
    leaseSchema,
  ).optional(),
  ...CALL_OPTIONS,
};

const optionsSchema = z.object(CALL_OPTIONS, 'an object');

export function validateCallOptions(options: unknown, defaultTimeoutMs?: number): CallOptions {
  if (options === undefined) return { timeoutMs: defaultTimeoutMs };
  const { signal, timeoutMs } = validateInput(optionsSchema, 'the options of the call', options);
  return { signal, timeoutMs: timeoutMs ?? defaultTimeoutMs };
}
