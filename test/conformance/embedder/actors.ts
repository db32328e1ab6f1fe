/** What the embedder's actors guarantee, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import type { DwcpNode } from '../../../src/api/node.ts';
import type { ActorDefinition } from '../../../src/api.ts';
import { MESSAGE_BYTES_MAX, QUEUE_LENGTH_MAX } from '../../../src/protocols/messaging/types.ts';
import { until, untilEqual } from '../../util/until.ts';
import type { EmbedderCase, TestCluster } from './cluster.ts';
import { faultsOf, notesOf, probe } from './probe-actor.ts';

/** The sender of every case is host-0, so these are a local and a remote actor. */
const TARGETS = ['host-0', 'host-1'] as const;
const LIMIT = { code: 'ERR_DWCP_LIMIT', isRetryable: true };
const TOO_LARGE = { code: 'ERR_DWCP_LIMIT', isRetryable: false };
const CRASHED = { code: 'ERR_DWCP_HANDLER_FAILED', isRetryable: true };
const UNREACHABLE = { code: 'ERR_DWCP_PEER_UNREACHABLE', isRetryable: true };

/** Sends bytes that are no protobuf message, and reads no reply as one. */
const GARBAGE = {
  encode: () => ({ finish: () => Uint8Array.of(0x0a, 0x7f) }),
  decode: () => assert.fail('not a reply'),
};

const stillborn: ActorDefinition<never, unknown> = {
  name: 'stillborn',
  message: GARBAGE,
  initialState: () => assert.fail('planted'),
  behavior: (state) => state,
};

function withProbe(
  name: string,
  run: (node: DwcpNode, cluster: TestCluster) => Promise<void>,
): EmbedderCase {
  return { name, actors: () => [probe], run: (cluster) => run(cluster.node('host-0'), cluster) };
}

function untilNotesEqual(node: DwcpNode, host: string, notes: readonly string[]): Promise<void> {
  return untilEqual(() => notesOf(node, host), notes, `the notes of ${host}`);
}

function untilUnlinked(node: DwcpNode, host: string): Promise<unknown> {
  return until(() => node.peers().some(({ id, connected }) => id === host && !connected));
}

export const actorCases: readonly EmbedderCase[] = [
  withProbe(
    'actor messages up to the size limit arrive intact, in order and as copies',
    async (node) => {
      for (const host of TARGETS) {
        const actor = node.actor(probe, host);
        const texts = Array.from({ length: 300 }, (_, index) =>
          `${index}`.repeat(index % 50 || 4000),
        );
        for (const text of texts) actor.tell({ verb: 'note', text });
        assert.deepEqual(await notesOf(node, host), texts);

        const data = Buffer.alloc(MESSAGE_BYTES_MAX - 100, 'pattern');
        const asked = actor.ask({ verb: 'echo', data });
        data.fill(0);
        const echo = await asked;
        assert.deepEqual([echo.host, echo.from], [host, 'host-0']);
        assert.ok(data.fill('pattern').equals(echo.data as Uint8Array));
      }
    },
  ),

  withProbe(
    'an actor can send, set timers and reply, also after its handler has returned',
    async (node) => {
      const actor = node.actor(probe, 'host-1');
      actor.tell({ verb: 'forward', text: 'host-2' });
      await untilNotesEqual(node, 'host-2', ['from host-1']);

      assert.deepEqual((await actor.ask({ verb: 'later' })).notes, ['first']);
      await untilNotesEqual(node, 'host-1', ['sent', 'timer']);

      // All four are in the mailbox before any timer can fire.
      const own = node.actor(probe);
      own.tell({ verb: 'remind', text: 'cancelled', number: 20 });
      own.tell({ verb: 'forget', text: 'cancelled' });
      own.tell({ verb: 'remind', text: 'replaced', number: 60_000 });
      own.tell({ verb: 'remind', text: 'replaced', number: 40 });
      await untilNotesEqual(node, 'host-0', ['replaced after 40']);
    },
  ),

  withProbe(
    'an oversized, invalid or undeliverable actor message or reply fails with an error code',
    async (node) => {
      const faults = faultsOf(node);
      const large = { verb: 'note', data: new Uint8Array(MESSAGE_BYTES_MAX) } as const;
      for (const host of TARGETS) {
        const actor = node.actor(probe, host);
        actor.tell({ verb: 'note', text: 'kept' });
        assert.throws(() => actor.tell(large), TOO_LARGE);
        assert.throws(() => actor.tell({ verb: 7 as never }), { code: 'ERR_DWCP_USAGE' });
        await assert.rejects(actor.ask(large), TOO_LARGE);
        await assert.rejects(actor.ask({ verb: 'inflate', number: MESSAGE_BYTES_MAX }), TOO_LARGE);
        const refused = [
          [{ ...probe, name: 'absent' }, host, 'ERR_DWCP_NO_HANDLER'],
          [{ ...probe, message: GARBAGE }, host, 'ERR_DWCP_PROTOCOL'],
          [probe, `not-${host}`, 'ERR_DWCP_PEER_UNKNOWN'],
        ] as const;
        for (const [type, to, code] of refused) {
          await assert.rejects(node.actor(type, to).ask({ verb: 'report' }), {
            code,
            isRetryable: false,
          });
          node.actor(type, to).tell({ verb: 'report' });
          await until(() => faults.some((one) => one.code === code && one.message.includes(to)));
        }
        const deaf = node.actor({ ...probe, reply: GARBAGE }, host);
        await assert.rejects(deaf.ask({ verb: 'report' }), { code: 'ERR_DWCP_PROTOCOL' });
        assert.deepEqual(await notesOf(node, host), ['kept'], 'none of this restarts the actor');
      }
    },
  ),

  withProbe(
    'a full mailbox or send queue refuses asks, and reports one fault for many dropped tells',
    async (node) => {
      const faults = faultsOf(node);
      for (const [index, host] of TARGETS.entries()) {
        const actor = node.actor(probe, host);
        for (let count = 0; count < QUEUE_LENGTH_MAX + 500; count += 1)
          actor.tell({ verb: 'echo' });
        await assert.rejects(actor.ask({ verb: 'echo' }), LIMIT);
        await until(() => notesOf(node, host), 'room', { retriesOn: isLimit });
        assert.equal(faults.filter(isLimit).length, index + 1);
      }
      const data = new Uint8Array(MESSAGE_BYTES_MAX - 100);
      for (let count = 0; count < 16; count += 1) node.actor(probe).tell({ verb: 'note', data });
      await assert.rejects(node.actor(probe).ask({ verb: 'echo', data }), LIMIT);
    },
  ),

  withProbe('an ask fails on timeout, on abort and when the node stops', async (node, cluster) => {
    const actor = node.actor(probe, 'host-1');
    const hold = { verb: 'hold' } as const;
    await assert.rejects(actor.ask(hold, { timeoutMs: 20 }), {
      code: 'ERR_DWCP_TIMEOUT',
      isRetryable: true,
    });
    const abort = new AbortController();
    const aborted = actor.ask(hold, { signal: abort.signal });
    abort.abort();
    await assert.rejects(aborted, { code: 'ERR_DWCP_CANCELLED' });
    const closed = assert.rejects(actor.ask(hold), {
      code: 'ERR_DWCP_CLOSED',
      isRetryable: false,
    });
    await cluster.stop('host-0');
    await closed;
    assert.throws(() => actor.tell(hold), { code: 'ERR_DWCP_CLOSED' });
  }),

  withProbe(
    'a lost link fails pending asks, and later messages wait until it reconnects',
    async (node, cluster) => {
      const actor = node.actor(probe, 'host-1');
      const lost = assert.rejects(actor.ask({ verb: 'hold' }), UNREACHABLE);
      await untilNotesEqual(node, 'host-1', ['held 1']);
      cluster.isolate('host-1');
      await lost;
      actor.tell({ verb: 'note', text: 'waited' });
      const notes = notesOf(node, 'host-1');
      cluster.heal();
      assert.deepEqual(await notes, ['held 1', 'waited']);
    },
  ),

  withProbe(
    'a reply to an ask sent before a restart is not delivered to a new ask',
    async (node, cluster) => {
      const old = assert.rejects(node.actor(probe, 'host-1').ask({ verb: 'hold' }));
      await untilNotesEqual(cluster.node('host-1'), 'host-1', ['held 1']);
      await cluster.stop('host-0');
      await old;
      await cluster.start('host-0');
      // Both asks are the first of their process.
      const actor = cluster.node('host-0').actor(probe, 'host-1');
      const asked = actor.ask({ verb: 'hold' });
      actor.tell({ verb: 'release', text: 'for the old ask' });
      actor.tell({ verb: 'release', text: 'for the new ask' });
      assert.deepEqual((await asked).notes, ['for the new ask']);
    },
  ),

  withProbe(
    'a restarted host has new actor instances, and receives no message twice',
    async (node, cluster) => {
      node.actor(probe, 'host-1').tell({ verb: 'note', text: 'before' });
      await untilNotesEqual(node, 'host-1', ['before']);
      await cluster.stop('host-1');
      await untilUnlinked(node, 'host-1');
      node.actor(probe, 'host-1').tell({ verb: 'note', text: 'meanwhile' });
      await cluster.start('host-1');
      assert.deepEqual(await notesOf(node, 'host-1'), ['meanwhile']);
    },
  ),

  withProbe(
    'an actor that keeps sending to itself does not starve timers or other actors',
    async (node) => {
      node.actor(probe).tell({ verb: 'spin' });
      node.actor(probe).tell({ verb: 'remind', text: 'timer', number: 5 });
      await untilNotesEqual(node, 'host-0', ['timer after 5']);
      assert.deepEqual(await notesOf(node, 'host-1'), []);
    },
  ),
];

/** In these cases the embedder's code throws on purpose. */
export const actorCrashCases: readonly EmbedderCase[] = [
  withProbe(
    'whatever an actor throws, the actor restarts and the node keeps running',
    async (node, cluster) => {
      const faults = faultsOf(cluster.node('host-1'));
      const actor = node.actor(probe, 'host-1');
      const verbs = ['throw', 'assert', 'throwNull', 'async', 'badReply', 'badSendLater'] as const;
      for (const verb of verbs) {
        actor.tell({ verb: 'note', text: 'lost' });
        await assert.rejects(actor.ask({ verb }), CRASHED);
        assert.deepEqual(await notesOf(node, 'host-1'), []);
      }
      assert.deepEqual(
        faults.map(({ code, isRetryable }) => ({ code, isRetryable })),
        verbs.map(() => CRASHED),
      );
      assert.deepEqual(faults[0]?.cause, new Error('planted'));
    },
  ),

  withProbe(
    'an actor crash fails its pending and queued asks, and disables the context of the crashed instance',
    async (node) => {
      const actor = node.actor(probe);
      const asks = (['hold', 'actAfterCrash', 'report'] as const).map((verb) =>
        actor.ask({ verb }),
      );
      await Promise.all(asks.map((ask) => assert.rejects(ask, CRASHED)));
      actor.tell({ verb: 'remind', text: 'new', number: 20 });
      await untilNotesEqual(node, 'host-0', ['new after 20']);
    },
  ),

  {
    name: 'an actor that fails to start is retried with backoff, while another actor keeps working',
    actors: (host) => (host === 'host-1' ? [stillborn, probe] : []),
    run: async (cluster) => {
      await cluster.stop('host-1');
      const startMs = Date.now();
      await cluster.start('host-1');
      const node = cluster.node('host-1');
      const faults = faultsOf(node);
      await assert.rejects(node.actor(stillborn).ask({}), CRASHED);
      await assert.rejects(node.actor(stillborn).ask({}), CRASHED);
      assert.deepEqual(await notesOf(node), []);
      // The pauses are 0, 50, 100, 200 ms and so on.
      assert.ok(faults.length <= 3 + Math.log2(1 + (Date.now() - startMs) / 50));
      assert.match(faults[0]?.message ?? '', /actor "stillborn" on host-1 crashed: planted/);
    },
  },
];

function isLimit(error: unknown): boolean {
  return (error as { code?: string }).code === LIMIT.code;
}
