/** Validates `CallOptions`, which may come from plain JavaScript. */
import { accept, type Form, record } from '../../util/input/form.ts';
import type { CallOptions } from '../../util/open-calls.ts';

const timeout: Form<number> = {
  allowed: 'a number of milliseconds, 0 or more',
  read: (value) => (typeof value === 'number' && value >= 0 ? value : null),
};

const abortSignal: Form<AbortSignal> = {
  allowed: 'an AbortSignal',
  read: (value) => (value instanceof AbortSignal ? value : null),
};

export function acceptCallOptions(options: unknown = {}, defaultTimeoutMs?: number): CallOptions {
  const { signal, timeoutMs = defaultTimeoutMs } = accept(
    record,
    'the options of the call',
    options,
  );
  return {
    signal: signal === undefined ? undefined : accept(abortSignal, 'signal', signal),
    timeoutMs: timeoutMs === undefined ? undefined : accept(timeout, 'timeoutMs', timeoutMs),
  };
}
