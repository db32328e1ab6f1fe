/** An actor that does what each message says, for the tests of the embedder's actors. */
import assert from 'node:assert/strict';
import protobuf from 'protobufjs';
import { defineActor } from '../../../src/actors/embedder/actors/define.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { ActorDefinition, MessageContext } from '../../../src/api.ts';
import type { DwcpError } from '../../../src/util/errors.ts';

const { root } = protobuf.parse(`syntax = "proto3";
  message Order { string verb = 1; string text = 2; uint32 number = 3; bytes data = 4; }
  message Report { repeated string notes = 1; string host = 2; string from = 3; bytes data = 4; }`);

export interface Order {
  readonly verb: keyof typeof VERBS;
  readonly text?: string;
  readonly number?: number;
  readonly data?: Uint8Array;
}

export interface Report {
  readonly notes?: readonly string[];
  readonly host?: string;
  readonly from?: string;
  readonly data?: Uint8Array;
}

interface State {
  readonly notes: string[];
  /** The `reply` functions of the asks that `hold` has left open. */
  readonly held: ((report: Report) => void)[];
}

type Arguments = State & Required<Omit<Order, 'verb'>> & MessageContext<never, Report>;
type Tools = Pick<MessageContext<Order, Report>, 'send' | 'setTimer'>;
type Verb = (given: Omit<Arguments, keyof Tools> & Tools) => unknown;

const VERBS: Record<
  | 'note'
  | 'report'
  | 'echo'
  | 'inflate'
  | 'hold'
  | 'release'
  | 'forward'
  | 'remind'
  | 'forget'
  | 'spin'
  | 'later'
  | 'throw'
  | 'assert'
  | 'throwNull'
  | 'async'
  | 'badReply'
  | 'badSendLater'
  | 'actAfterCrash',
  Verb
> = {
  note: ({ notes, text }) => notes.push(text),
  report: ({ notes, reply }) => reply({ notes }),
  echo: ({ reply, node, from, data }) => reply({ host: node.id, from, data }),
  inflate: ({ reply, number }) => reply({ data: new Uint8Array(number) }),
  hold: ({ held, notes, reply }) => notes.push(`held ${held.push(reply)}`),
  release: ({ held, text }) => held.shift()?.({ notes: [text] }),
  forward: ({ send, text, node }) => send(text, { verb: 'note', text: `from ${node.id}` }),
  remind: ({ setTimer, text, number }) =>
    setTimer(text, number, { verb: 'note', text: `${text} after ${number}` }),
  forget: ({ cancelTimer, text }) => cancelTimer(text),
  spin: ({ send, node }) => send(node.id, { verb: 'spin' }),
  later: ({ reply, setTimer, send, node }) =>
    void Promise.resolve().then(() => {
      setTimer('later', 1, { verb: 'note', text: 'timer' });
      send(node.id, { verb: 'note', text: 'sent' });
      reply({ notes: ['first'] });
      reply({ notes: ['second'] });
    }),
  throw: () => {
    throw new Error('planted');
  },
  assert: () => assert.equal(1, 2),
  throwNull: () => {
    throw Object.create(null);
  },
  async: async () => {
    await Promise.resolve();
    throw new Error('planted');
  },
  badReply: ({ reply }) => reply({ host: 7 as never }),
  badSendLater: ({ send, node }) => void Promise.resolve().then(() => send(node.id, 7 as never)),
  actAfterCrash: ({ setTimer, send, node }) => {
    setTimer('before', 1, { verb: 'note', text: 'timer before the crash' });
    void Promise.resolve().then(() => {
      setTimer('after', 1, { verb: 'note', text: 'timer after the crash' });
      send(node.id, { verb: 'note', text: 'sent after the crash' });
    });
    throw new Error('planted');
  },
};

export const probe: ActorDefinition<State, Order, Report> = defineActor<State, Order, Report>({
  name: 'probe',
  message: root.lookupType('Order'),
  reply: root.lookupType('Report'),
  initialState: () => ({ notes: [], held: [] }),
  behavior(state, order, context) {
    const { verb, text, number, data } = order as Required<Order>;
    const result = VERBS[verb]({ ...state, ...context, text, number, data });
    return result instanceof Promise ? result.then(() => state) : state;
  },
});

/** What the probe on `host` has noted, as `node` hears it. */
export async function notesOf(node: DwcpNode, host?: string): Promise<readonly string[]> {
  return (await node.actor(probe, host).ask({ verb: 'report' })).notes ?? [];
}

/** A list that grows with the node's `fault` events. */
export function faultsOf(node: DwcpNode): readonly DwcpError[] {
  const faults: DwcpError[] = [];
  node.events$.subscribe((event) => event.type === 'fault' && faults.push(event.error));
  return faults;
}
