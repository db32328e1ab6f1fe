/** Adapters between completion callbacks and promises. */
import { type Completion, DwcpError, failed, succeeded } from './errors.ts';

/** Resolves with the completion's value, or rejects with its error. */
export function promised<T>(ask: (done: Completion<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    ask((outcome) => (outcome.ok ? resolve(outcome.value) : reject(outcome.error)));
  });
}

/** Completes with the result of `work`. An error without a code becomes `ERR_DWCP_GUEST_FAILED`. */
export function complete<T>(work: () => Promise<T>, done: Completion<T>): void {
  // Also catches what `work` throws before it has made its promise.
  new Promise<T>((resolve, reject) => void work().then(resolve, reject)).then(
    (value) => done(succeeded(value)),
    (error: unknown) => done(failed(guestError(error))),
  );
}

/** Returns a `DwcpError` unchanged and wraps anything else as `ERR_DWCP_GUEST_FAILED`. */
export function guestError(error: unknown): DwcpError {
  if (error instanceof DwcpError) return error;
  const message = error instanceof Error ? error.message : String(error);
  return new DwcpError('ERR_DWCP_GUEST_FAILED', message, { cause: error });
}
