import type { ActorContext } from './system.ts';

export interface Receiver<M> {
  receive(message: M, context: ActorContext<M>): void;
}

/** The behavior of an actor whose state is one object, which handles each message itself. */
export function receive<S extends Receiver<M>, M>(
  actor: S,
  message: M,
  context: ActorContext<M>,
): S {
  actor.receive(message, context);
  return actor;
}
