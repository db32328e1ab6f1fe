/** Aborts the handlers' signals outside dwcp's own actors, because their listeners are the embedder's code. */
import type { DwcpError } from '../../../util/errors.ts';
import type { Scheduler } from '../actors/scheduler.ts';

export class Aborts {
  readonly #scheduler: Scheduler;
  readonly #due = new Map<AbortController, DwcpError>();

  constructor(scheduler: Scheduler) {
    this.#scheduler = scheduler;
  }

  add(controller: AbortController, reason: DwcpError): void {
    if (this.#due.size === 0) this.#scheduler.defer(() => this.flush());
    this.#due.set(controller, reason);
  }

  /** A stopping node calls it too, because its scheduler may not get another turn. */
  flush(): void {
    for (const [controller, reason] of this.#due) {
      controller.abort(reason);
      this.#due.delete(controller);
    }
  }
}
