import type { AnyCell } from '../../src/actors/host/cell.ts';
import { ActorRuntime, type RuntimeOptions } from '../../src/actors/host/runtime.ts';
import type { ActorRef, Behavior, SpawnOptions } from '../../src/actors/host/system.ts';
import type { SimHost } from './host.ts';

/** The shipped runtime. In a world with a witness, each behaviour also tells its message and its new state. */
export class ObservedRuntime extends ActorRuntime {
  readonly #host: SimHost;

  constructor(host: SimHost, options: RuntimeOptions) {
    super(options);
    this.#host = host;
  }

  override spawnCell<S, M>(parent: AnyCell | null, options: SpawnOptions<S, M>): ActorRef<M> {
    const { witness: observer } = this.#host.world;
    if (observer === null) return super.spawnCell(parent, options);
    const behavior: Behavior<S, M> = (before, message, context) => {
      let state = before;
      try {
        state = options.behavior(before, message, context);
        return state;
      } finally {
        // The message that crashed an actor is the message most wanted.
        observer.handled(this.#host, context.self.path, message, state);
      }
    };
    return super.spawnCell(parent, { ...options, behavior });
  }
}
