/** Adapters between completion callbacks and promises. */
import { AssertionError } from './assert.ts';
import { type Completion, DwcpError, failed, succeeded } from './errors.ts';

/** Resolves with the completion's value, or rejects with its error. */
export function toPromise<T>(operation: (done: Completion<T>) => void): Promise<T> {
  return new Promise((resolve, reject) => {
    operation((outcome) => (outcome.ok ? resolve(outcome.value) : reject(outcome.error)));
  });
}

/** Completes with the result of `work`. Its error passes through {@link toDwcpError}. */
export function completeFromPromise<T>(work: () => Promise<T>, done: Completion<T>): void {
  // Also catches what `work` throws before it has made its promise.
  new Promise<T>((resolve, reject) => void work().then(resolve, reject)).then(
    (value) => done(succeeded(value)),
    (error: unknown) => done(failed(toDwcpError(error))),
  );
}

/**
 * Gives an error a code. A failed assertion is rethrown. Any other bug fails only its operation,
 * under a code that does not blame the VM.
 */
export function toDwcpError(error: unknown): DwcpError {
  if (error instanceof DwcpError) return error;
  if (error instanceof AssertionError) throw error;
  if ((error instanceof TypeError || error instanceof ReferenceError) && !('code' in error)) {
    const hint = `Please report this bug, with: ${error.stack?.split('\n')[1]?.trim()}`;
    return new DwcpError('ERR_DWCP_INTERNAL', `internal error: ${error.message}`, {
      hint,
      cause: error,
    });
  }
  const message = error instanceof Error ? error.message : String(error);
  return new DwcpError('ERR_DWCP_GUEST_FAILED', message, { cause: error });
}
