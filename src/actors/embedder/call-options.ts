/** Validates `CallOptions` and `GuardOptions`, which may come from plain JavaScript. */

import { z } from 'zod';
import { DwcpError } from '../../util/errors.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';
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

export const CALL_OPTION_NAMES = Object.keys(CALL_OPTIONS);
export const GUARD_OPTION_NAMES = Object.keys(GUARD_OPTIONS);

const optionsSchema = z.object(CALL_OPTIONS, 'an object');

/** A program that clears its lease when its term ends would act unguarded just when it is deposed. */
export function refuseUndefinedGuard(options: unknown): void {
  if (!('ifHeld' in Object(options)) || Object(options).ifHeld !== undefined) return;
  throw new DwcpError('ERR_DWCP_USAGE', 'ifHeld is undefined, which would guard nothing', {
    hint: 'Pass the lease of the term, also after it has ended. For an unguarded call, leave the key out.',
  });
}

/** `otherNames` are the call's further options, which it checks itself. */
export function validateCallOptions(
  options: unknown,
  defaultTimeoutMs?: number,
  otherNames: readonly string[] = [],
): CallOptions {
  if (options === undefined) return { timeoutMs: defaultTimeoutMs };
  refuseUnknownOptions(options, [...otherNames, ...CALL_OPTION_NAMES]);
  const { signal, timeoutMs } = validateInput(optionsSchema, 'the options of the call', options);
  return { signal, timeoutMs: timeoutMs ?? defaultTimeoutMs };
}
