import type { ActorDefinition } from '../../../api.ts';

/** Checks an actor's definition, and returns it for `startNode({ actors })` and `node.actor`. */
export function defineActor<State, Message, Reply = void>(
  definition: ActorDefinition<State, Message, Reply>,
): ActorDefinition<State, Message, Reply> {
  return definition;
}
