import type { SimEvent } from './event-queue.ts';
import type { SimHost } from './host.ts';
import type { World } from './world.ts';

/**
 * Observes a run's internals. It must not draw random numbers or change state, so that the trace
 * stays the same.
 */
export interface Witness {
  /** The event that runs now has caused `event`. */
  scheduled(event: SimEvent): void;
  begins(event: SimEvent, world: World): void;
  /** The network has dropped a message at its sender. */
  lost(from: SimHost, to: SimHost, message: unknown): void;
  /** The actor at `path` has taken a message, and now has `state`. */
  handled(host: SimHost, path: string, message: unknown, state: unknown): void;
  ended(world: World): void;
}
