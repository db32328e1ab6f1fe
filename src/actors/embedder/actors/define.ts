/** Checks the actors that the embedder defines or addresses, which may come from plain JavaScript. */
import { z } from 'zod';
import type { ActorDefinition, ActorType } from '../../../api.ts';
import { ACTOR_NAME_LENGTH_MAX } from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { callable, withMethods } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';

export type AnyActorType = ActorType<unknown, unknown>;
export type AnyActor = ActorDefinition<unknown, unknown, unknown>;

const actorName = z
  .string(
    `1 to ${ACTOR_NAME_LENGTH_MAX} characters without control characters, such as "rebalancer"`,
  )
  .refine((name) => /^[^\p{Cc}\p{Cs}]+$/u.test(name) && name.length <= ACTOR_NAME_LENGTH_MAX);

const messageType = withMethods(
  'a protobuf message type with encode and decode, such as root.lookupType("Ping")',
  ['encode', 'decode'],
);

const anObject = z.object({}, 'an object');

/** Checks an actor's definition, and returns it for `startNode({ actors })` and `node.actor`. */
export function defineActor<State, Message, Reply = void>(
  definition: ActorDefinition<State, Message, Reply>,
): ActorDefinition<State, Message, Reply> {
  checkActorType(definition);
  validateInput(callable, `initialState of actor "${definition.name}"`, definition.initialState);
  validateInput(callable, `behavior of actor "${definition.name}"`, definition.behavior);
  return definition;
}

export function checkActorType(type: AnyActorType): void {
  validateInput(anObject, 'an actor', type);
  const name = validateInput(actorName, 'the name of an actor', type.name);
  validateInput(messageType, `message of actor "${name}"`, type.message);
  if (type.reply !== undefined) validateInput(messageType, `reply of actor "${name}"`, type.reply);
}

/** Checks the `actors` option of a node. */
export function checkActors(definitions: readonly AnyActor[]): void {
  validateInput(z.array(z.unknown()), 'actors', definitions);
  const names = new Set<string>();
  for (const definition of definitions) {
    const { name } = defineActor(definition);
    if (names.has(name)) {
      throw new DwcpError('ERR_DWCP_USAGE', `actors lists two actors named "${name}"`, {
        hint: 'Give each actor a name of its own.',
      });
    }
    names.add(name);
  }
}
