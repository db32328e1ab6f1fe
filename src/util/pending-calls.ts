/**
 * Tracks pending calls as promises. Each settles when it is answered, when its caller aborts or
 * times out, or on `close`.
 */

import { type Completion, DwcpError } from './errors.ts';
import { withMethods } from './input/schemas.ts';
import { validateInput } from './input/validate.ts';

/** Limits on a caller's wait. The operation may still take effect afterwards. */
export interface CallOptions {
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

/** `setTimeout` treats a longer delay as 1 ms. */
const TIMEOUT_MS_MAX = 2 ** 31 - 1;

const abortSignal = withMethods('an AbortSignal, such as the "signal" of an AbortController', [
  'addEventListener',
]);

/** Call it before the operation starts, so that a refused call has no effect. */
export function validateAbortSignal({ signal }: CallOptions): void {
  if (signal !== undefined && signal !== null) validateInput(abortSignal, 'signal', signal);
}

/** Lets the simulator count errors, and fail the calls that a test made on a crashed host. */
export interface PendingCallObserver {
  onBegin(fail: (error: DwcpError) => void): void;
  failed(error: unknown): void;
}

export class PendingCalls {
  readonly #pendingRejectors = new Set<(error: DwcpError) => void>();
  readonly #watcher: PendingCallObserver | undefined;
  #closeError: DwcpError | null = null;

  constructor(watcher?: PendingCallObserver) {
    this.#watcher = watcher;
  }

  /**
   * Runs a callback-style operation as a promise. Rejects with the operation's own error, with
   * `ERR_DWCP_CANCELLED` or `ERR_DWCP_TIMEOUT` if the caller gives up, or with the error passed to
   * `close`.
   */
  begin<T>(operation: (done: Completion<T>) => void, options: CallOptions = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      let stopWaiting = (): void => {};
      const fail = (error: unknown): void => {
        if (this.#pendingRejectors.delete(fail)) this.#watcher?.failed(error);
        stopWaiting();
        reject(error);
      };
      if (this.#closeError !== null) return reject(this.#closeError);
      validateAbortSignal(options);
      this.#pendingRejectors.add(fail);
      stopWaiting = onAbortOrTimeout(options, fail);
      this.#watcher?.onBegin(fail);
      if (!this.#pendingRejectors.has(fail)) return;
      try {
        operation((outcome) => {
          if (!outcome.ok) return fail(outcome.error);
          this.#pendingRejectors.delete(fail);
          stopWaiting();
          resolve(outcome.value);
        });
      } catch (error) {
        fail(error);
      }
    });
  }

  /** Rejects all pending and future calls with `error`. */
  close(error: DwcpError): void {
    this.#closeError = error;
    for (const fail of [...this.#pendingRejectors]) fail(error);
  }
}

/**
 * Calls `giveUp` on an abort or a time-out, and inside this call for a signal that is already
 * aborted. Returns a function that stops the watch.
 */
export function onAbortOrTimeout(
  { signal, timeoutMs }: CallOptions,
  giveUp: (error: DwcpError) => void,
): () => void {
  const abort = (): void => giveUp(abortError(signal?.reason));
  const onTimeout = (): void => giveUp(timeoutError(`no answer within ${timeoutMs} ms`));
  const timer =
    timeoutMs === undefined
      ? undefined
      : setTimeout(onTimeout, Math.min(timeoutMs, TIMEOUT_MS_MAX));
  if (signal?.aborted) abort();
  else signal?.addEventListener('abort', abort, { once: true });
  return () => {
    clearTimeout(timer);
    signal?.removeEventListener('abort', abort);
  };
}

/** The error for an aborted call. An abort by `AbortSignal.timeout` is reported as a time-out. */
function abortError(reason: unknown): DwcpError {
  if (reason instanceof Error && reason.name === 'TimeoutError')
    return timeoutError(reason.message);
  return new DwcpError(
    'ERR_DWCP_CANCELLED',
    'the caller aborted the call through its AbortSignal',
    {
      cause: reason,
      hint: 'The operation may still take effect. Check its result before you retry.',
    },
  );
}

function timeoutError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'The operation may still take effect. Check its result before you retry.',
  });
}
