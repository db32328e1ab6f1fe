/** Validates `CallOptions`, which may come from plain JavaScript. */
import { record, type Validator, validateInput } from '../../util/input/validator.ts';
import type { CallOptions } from '../../util/pending-calls.ts';

const timeoutValidator: Validator<number> = {
  allowed: 'a number of milliseconds, 0 or more',
  read: (value) => (typeof value === 'number' && value >= 0 ? value : null),
};

const abortSignalValidator: Validator<AbortSignal> = {
  allowed: 'an AbortSignal',
  read: (value) => (value instanceof AbortSignal ? value : null),
};

export function validateCallOptions(options: unknown = {}, defaultTimeoutMs?: number): CallOptions {
  const { signal, timeoutMs = defaultTimeoutMs } = validateInput(
    record,
    'the options of the call',
    options,
  );
  return {
    signal:
      signal === undefined ? undefined : validateInput(abortSignalValidator, 'signal', signal),
    timeoutMs:
      timeoutMs === undefined ? undefined : validateInput(timeoutValidator, 'timeoutMs', timeoutMs),
  };
}
