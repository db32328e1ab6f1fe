import type { AnyCell } from '../../src/actors/host/cell.ts';
import { ActorRuntime, type RuntimeOptions } from '../../src/actors/host/runtime.ts';
import type { ActorRef, Behavior, SpawnOptions } from '../../src/actors/host/system.ts';

/** Is told that the actor at `path` has taken a message, and now has `state`. */
export type OnHandled = (path: string, message: unknown, state: unknown) => void;

/** The shipped runtime. In a world with a witness, each behaviour also tells its message and its new state. */
export class ObservedRuntime extends ActorRuntime {
  readonly #onHandled: OnHandled | null;

  constructor(options: RuntimeOptions, onHandled: OnHandled | null) {
    super(options);
    this.#onHandled = onHandled;
  }

  override spawnCell<S, M>(parent: AnyCell | null, options: SpawnOptions<S, M>): ActorRef<M> {
    const onHandled = this.#onHandled;
    if (onHandled === null) return super.spawnCell(parent, options);
    const behavior: Behavior<S, M> = (before, message, context) => {
      let state = before;
      try {
        state = options.behavior(before, message, context);
        return state;
      } finally {
        // The message that crashed an actor is the message most wanted.
        onHandled(context.self.path, message, state);
      }
    };
    return super.spawnCell(parent, { ...options, behavior });
  }
}
