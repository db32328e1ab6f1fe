/** The signals of `eachVm`'s handlers. Their listeners are the embedder's code. */
import type { DwcpError } from '../../../util/errors.ts';
import type { Scheduler } from '../actors/scheduler.ts';
import { handlerFailedError } from '../guarded.ts';
import { guardedAbortController } from '../guarded-signal.ts';

export class HandlerAbortSignals {
  readonly #scheduler: Scheduler;
  readonly #onException: (error: DwcpError) => void;
  readonly #pendingAborts = new Map<AbortController, DwcpError>();

  constructor(scheduler: Scheduler, onException: (error: DwcpError) => void) {
    this.#scheduler = scheduler;
    this.#onException = onException;
  }

  create(vm: string): AbortController {
    return guardedAbortController((thrown) =>
      this.#onException(handlerFailedError(`an abort listener of eachVm for "${vm}"`, thrown)),
    );
  }

  /** For news that comes from inside one of dwcp's own actors. */
  abortLater(controller: AbortController, reason: DwcpError): void {
    if (this.#pendingAborts.size === 0) this.#scheduler.defer(() => this.flush());
    this.#pendingAborts.set(controller, reason);
  }

  /** A stopping node calls it too, because its scheduler may not get another turn. */
  flush(): void {
    for (const [controller, reason] of this.#pendingAborts) {
      controller.abort(reason);
      this.#pendingAborts.delete(controller);
    }
  }
}
