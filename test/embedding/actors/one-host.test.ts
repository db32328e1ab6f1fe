/** The embedder's actors on the production scheduler, without a cluster around them. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { Subject } from 'rxjs';
import { dwcp } from '#wire';
import { EmbedderActors } from '../../../src/actors/embedder/actors/facade.ts';
import { EMBEDDER_FEATURE } from '../../../src/actors/embedder/feature.ts';
import { createNactHost } from '../../../src/actors/host/nact-host.ts';
import type { LinkCommand } from '../../../src/actors/link/reports.ts';
import type { Protocol } from '../../../src/actors/protocols.ts';
import type { DwcpNode, StartNodeOptions } from '../../../src/api.ts';
import { type DwcpError, defineActor } from '../../../src/index.ts';
import { QUEUE_LENGTH_MAX } from '../../../src/protocols/messaging/types.ts';
import { systemClock } from '../../../src/system/clock.ts';
import { OpenCalls } from '../../../src/util/open-calls.ts';
import { probe } from '../../conformance/embedder/probe-actor.ts';
import { until } from '../../util/until.ts';

const USAGE = { code: 'ERR_DWCP_USAGE' };
const LIMIT = { code: 'ERR_DWCP_LIMIT' };

/** Host "a", whose only peer is "b". */
function startHost(context: TestContext, definitions: NonNullable<StartNodeOptions['actors']>) {
  const host = createNactHost({
    clock: systemClock(),
    onCrash: ({ error }) => assert.ifError(error),
  });
  const calls = new OpenCalls();
  context.after(() => {
    calls.close(new Error('the test is over') as DwcpError);
    host.shutdown(() => {});
  });
  const actors = new EmbedderActors(definitions);
  const group = { mayBeMember: (peer: string) => peer === 'b', needLink: () => {} };
  const applied = { entryListeners: [] };
  const parts = { self: 'a', group, applied, view: { events$: new Subject() }, log: () => {} };
  const router = (actors.protocols[0] as Protocol).spawn(host, parts as never);
  const exceptions: DwcpError[] = [];
  const onException = (error: DwcpError): void => void exceptions.push(error);
  const actor = actors.start({ node: { id: 'a' } as DwcpNode, calls, onException });
  return { actor, router, exceptions };
}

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

test('wrong input from plain JavaScript is refused with its cause', async (context) => {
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

test('the event loop turns between the messages of slow actors', async (context) => {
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

test('a caller that retries a refused ask at once does not stop the event loop', async (context) => {
  const { actor } = startHost(context, []);
  let hasTurned = false;
  setImmediate(() => {
    hasTurned = true;
  });
  for (const _try of [1, 2]) await assert.rejects(actor(probe, 'unknown').ask({ verb: 'echo' }));
  assert.ok(hasTurned);
});

test('open asks and timers are bounded', async (context) => {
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

test("frames wait while the link's mailbox is full, and keep their order", async (context) => {
  const { actor, router } = startHost(context, []);
  const sent: number[] = [];
  let isFull = true;
  const tell = (command: LinkCommand) => {
    if (isFull || command.type !== 'send') return 'full' as const;
    for (const piece of dwcp.ActorFrame.decode(command.envelope.body as Uint8Array).pieces) {
      sent.push(dwcp.LinkPing.decode(dwcp.ActorRecord.decode(piece).payload).token);
    }
    return 'accepted' as const;
  };
  const link = { path: '/link', incarnation: 1, tell };
  const up = { peer: 'b', link, bulk: null as never, peerRestarted: false };
  router.tell({ type: 'linkUp', ...up, features: [EMBEDDER_FEATURE] });
  for (const token of [1, 2, 3]) actor(counter, 'b').tell({ token });
  isFull = false;
  await until(() => sent.length === 3);
  assert.deepEqual(sent, [1, 2, 3]);
});
