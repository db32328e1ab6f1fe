/** Lets a request wait for the writes of the record from which a restarted source continues. */
import type { ActorContext } from '../host/system.ts';

type Context = Pick<ActorContext<unknown>, 'effect'>;

export class OutgoingRecordWrites {
  /** For each open write, those who wait for it. The storage completes writes in order. */
  readonly #waitersByWrite: (() => void)[][] = [];

  begin(): void {
    this.#waitersByWrite.push([]);
  }

  end(context: Context): void {
    for (const done of this.#waitersByWrite.shift() ?? []) context.effect(done);
  }

  /** Calls `done` once the writes begun so far have ended. */
  afterPendingWrites(done: () => void, context: Context): void {
    const waiters = this.#waitersByWrite.at(-1);
    if (waiters === undefined) context.effect(done);
    else waiters.push(done);
  }

  /** The migration's actor has stopped, and will not hear of the open writes. */
  completeAllWaiters(): void {
    for (const done of this.#waitersByWrite.splice(0).flat()) done();
  }
}
