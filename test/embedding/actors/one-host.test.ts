/** The types, arguments, limits and time slices of the embedder's actors. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { EmbedderActors } from '../../../src/actors/embedder/actors/facade.ts';
import { type DwcpError, defineActor } from '../../../src/index.ts';
import { QUEUE_LENGTH_MAX } from '../../../src/protocols/messaging/types.ts';
import { probe } from '../../conformance/embedder/probe-actor.ts';
import { until } from '../../util/until.ts';
import { startHost } from './one-host.ts';

const USAGE = { code: 'ERR_DWCP_USAGE' };
const LIMIT = { code: 'ERR_DWCP_LIMIT' };

/** The classes that pbjs generated give it all of its types. */
const counter = defineActor({
  name: 'counter',
  message: dwcp.LinkPing,
  reply: dwcp.LinkRefused,
  initialState: () => 0,
  behavior(sum, { token }, { reply }) {
    const next = sum + (token ?? 0);
    reply({ message: `${next}` });
    return next;
  },
});

test('actors of different types share a node, and their handles are typed', async (context) => {
  const { actor } = startHost(context, [counter, probe]);
  actor(counter).tell({ token: 2 });
  const reply = await actor(counter).ask({ token: 3 });
  assert.equal(reply.message satisfies string | null | undefined, '5');
  // @ts-expect-error: the reply has no such field.
  assert.equal(reply.token, undefined);
  // @ts-expect-error: the message has no such verb.
  assert.throws(() => actor(probe).tell({ verb: 5 }), USAGE);
  const withoutReply = { name: 'counter', message: dwcp.LinkPing };
  assert.equal(await (actor(withoutReply).ask({}) satisfies Promise<void>), undefined);
});

test('invalid actor definitions and call arguments are refused with a usage error that names the cause', async (context) => {
  const { actor } = startHost(context, [probe]);
  const wrong: readonly [() => unknown, RegExp][] = [
    [() => defineActor(undefined as never), /an actor is missing/],
    [() => defineActor({ ...counter, name: '' }), /the name of an actor cannot be ""/],
    [() => defineActor({ ...counter, message: {} as never }), /message of actor "counter"/],
    [() => defineActor({ ...counter, reply: 'Pong' as never }), /reply of actor "counter"/],
    [() => defineActor({ ...counter, initialState: 0 as never }), /initialState of actor/],
    [() => new EmbedderActors(counter as never), /actors cannot be/],
    [() => new EmbedderActors([counter, counter]), /two actors named "counter"/],
    [() => actor('probe' as never), /an actor cannot be "probe"/],
    [() => actor(probe, 7 as never), /the host of actor "probe" cannot be 7/],
    [() => actor(probe).tell(undefined as never), /is invalid: object expected/],
    [
      () => actor(probe).ask({ verb: 'echo' }, 500 as never),
      /the options of the call cannot be 500/,
    ],
    [() => actor(probe).ask({ verb: 'echo' }, { timeoutMs: -1 }), /timeoutMs cannot be -1/],
  ];
  for (const [call, message] of wrong)
    await assert.rejects(async () => call(), { ...USAGE, message });
});

test('the event loop runs between the messages of slow actors', async (context) => {
  let turns = 0;
  const seenTurns: number[] = [];
  const slow = ['one', 'two'].map((name) =>
    defineActor({
      name,
      message: dwcp.LinkPing,
      initialState: () => null,
      behavior(state) {
        seenTurns.push(turns);
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3);
        return state;
      },
    }),
  );
  const { actor } = startHost(context, slow);
  let immediate: NodeJS.Immediate;
  const count = (): void => {
    turns += 1;
    immediate = setImmediate(count);
  };
  count();
  context.after(() => clearImmediate(immediate));
  for (let sent = 0; sent < 10; sent += 1) for (const one of slow) actor(one).tell({});
  await until(() => seenTurns.length === 20);
  assert.equal(new Set(seenTurns).size, 20);
});

test('retrying a refused ask immediately does not starve the event loop', async (context) => {
  const { actor } = startHost(context, []);
  let hasTurned = false;
  setImmediate(() => {
    hasTurned = true;
  });
  for (const _try of [1, 2]) await assert.rejects(actor(probe, 'unknown').ask({ verb: 'echo' }));
  assert.ok(hasTurned);
});

test('the numbers of pending asks and of timers are limited', async (context) => {
  const { actor, exceptions } = startHost(context, [probe]);
  const abort = new AbortController();
  const first = actor(probe, 'b').ask({ verb: 'hold' }, { signal: abort.signal });
  for (let count = 1; count < QUEUE_LENGTH_MAX; count += 1) {
    actor(probe, 'b')
      .ask({ verb: 'hold' })
      .catch(() => {});
  }
  await assert.rejects(actor(probe, 'b').ask({ verb: 'hold' }), {
    ...LIMIT,
    message: /unanswered/,
  });
  abort.abort();
  await assert.rejects(first, { code: 'ERR_DWCP_CANCELLED' });

  const remind = (id: number) => ({ verb: 'remind', text: `${id}`, number: 600_000 }) as const;
  for (let id = 1; id < QUEUE_LENGTH_MAX; id += 1) actor(probe).tell(remind(id));
  await actor(probe).ask({ verb: 'echo' });
  actor(probe).tell(remind(0));
  await assert.rejects(actor(probe).ask(remind(-1)), /has too many timers/);
  assert.deepEqual(
    exceptions.map(({ cause }) => (cause as DwcpError).code),
    [LIMIT.code],
  );
});

test('messages to a remote actor wait for the link, and are then sent in order', async (context) => {
  const { actor, router } = startHost(context, []);
  const sent: number[] = [];
  const send = ({ body }: dwcp.IEnvelope) => {
    for (const piece of dwcp.ActorFrame.decode(body as Uint8Array).pieces)
      sent.push(dwcp.LinkPing.decode(dwcp.ActorRecord.decode(piece).payload).token);
  };
  const link = { path: '/link', incarnation: 1, tell: () => 'accepted' as const };
  const up = {
    peer: 'b',
    link,
    send,
    bulk: null as never,
    peerRestarted: false,
    networkPath: () => null,
  };
  for (const token of [1, 2, 3]) actor(counter, 'b').tell({ token });
  router.tell({ type: 'linkUp', ...up });
  await until(() => sent.length === 3);
  assert.deepEqual(sent, [1, 2, 3]);
});
