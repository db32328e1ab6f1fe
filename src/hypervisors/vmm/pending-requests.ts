/** The callers that wait for the state machine of an outgoing migration: at most one for each type of request. */
import type { Request } from '../../protocols/vmm/source/requests.ts';
import { assert } from '../../util/assert.ts';
import { type Completion, DwcpError, failed } from '../../util/errors.ts';

export class PendingRequests {
  readonly #callbackByRequest = new Map<Request, Completion<unknown>>();

  add<T>(request: Request, done: Completion<T>): void {
    assert(!this.#callbackByRequest.has(request), `one ${request} at a time`);
    this.#callbackByRequest.set(request, done as Completion<unknown>);
  }

  /** Returns undefined if the request was cancelled. */
  take(request: Request): Completion<unknown> | undefined {
    const done = this.#callbackByRequest.get(request);
    this.#callbackByRequest.delete(request);
    return done;
  }

  /** Fails every request after this call has returned. */
  cancel(vm: string, host: { later(work: () => void): void }): void {
    const what = `the migration of "${vm}" was aborted`;
    const hint = 'See why the migration ended with: dwcp migrations';
    for (const done of this.#callbackByRequest.values()) {
      host.later(() => done(failed(new DwcpError('ERR_DWCP_CANCELLED', what, { hint }))));
    }
    this.#callbackByRequest.clear();
  }
}
