/** An actor's `ask` and `node.streams`. */
import { pipeline } from 'node:stream/promises';
import { defineActor, startNode } from '../../src/index.ts';
import { ECHO_TYPE, type Echo, type StartCalls } from './calls.ts';

export const startCalls: StartCalls = async (options, read) => {
  const echo = defineActor<void, Echo, Echo>({
    name: 'echo',
    message: ECHO_TYPE,
    reply: ECHO_TYPE,
    initialState: () => {},
    behavior: (_state, message, { reply }) => reply(message),
  });
  const node = await startNode({ ...options, actors: [echo] });
  node.streams.accept('bench', ({ stream }) => read(stream));
  await node.ready();
  const actor = node.actor(echo, 'host-1');
  return {
    ask: (message) => actor.ask(message),
    send: async (pieces) => pipeline(pieces, await node.streams.open('host-1', 'bench')),
  };
};
