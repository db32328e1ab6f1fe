/** What `node.streams` promises, on real and on simulated nodes. */
import assert from 'node:assert/strict';
import { PassThrough, type Readable, type Writable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { finished, pipeline } from 'node:stream/promises';
import { checkContent, content, contentAt } from '../../../bench/embedding/stream-content.ts';
import type { DwcpNode } from '../../../src/api/node.ts';
import { STREAM_LIMITS } from '../../../src/protocols/streams/types.ts';
import { until } from '../../util/until.ts';
import type { EmbedderCase, TestCluster } from './cluster.ts';

const MIB = 2 ** 20;

/** A writer on host-0 and the stream that host-1 reads. The handler returns when that closes. */
async function openPair(cluster: TestCluster): Promise<{ writer: Writable; reader: Readable }> {
  let reader: Readable | undefined;
  const stopAccepting = cluster.node('host-1').streams.accept('pair', ({ stream }) => {
    reader = stream;
    return finished(stream);
  });
  const writer = await cluster.node('host-0').streams.open('host-1', 'pair');
  stopAccepting();
  return { writer, reader: await until(() => reader) };
}

function gate(): { readonly opened: Promise<void>; readonly open: () => void } {
  let open = (): void => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

async function cutAndHeal(cluster: TestCluster): Promise<void> {
  const isCut = (node: DwcpNode): boolean =>
    node.peers().every(({ id, connected }) => id === 'host-2' || !connected);
  cluster.isolate('host-1');
  await until(() => isCut(cluster.node('host-0')) && isCut(cluster.node('host-1')));
  cluster.heal();
}

function faultsOf(node: DwcpNode): readonly unknown[] {
  const causes: unknown[] = [];
  node.events$.subscribe((event) => event.type === 'fault' && causes.push(event.error.cause));
  return causes;
}

const transferCases: readonly EmbedderCase[] = [
  {
    name: 'concurrent streams of several sizes arrive intact with their headers, in both directions',
    run: async (cluster) => {
      const arrived: string[] = [];
      const headers = new Map<number, unknown>([
        [0, null],
        [1, undefined],
        [MIB + 1, { name: ['é'.repeat(2000)] }],
      ]);
      const sends = (['host-0', 'host-1'] as const).flatMap((host, index) => {
        const { streams } = cluster.node(host);
        streams.accept('data', async ({ from, header, stream }) => {
          const sizeBytes = await checkContent(stream);
          assert.deepEqual(header, headers.get(sizeBytes));
          arrived.push(`${from} ${sizeBytes}`);
        });
        return [...headers].map(async ([sizeBytes, header]) => {
          const writer = await streams.open(`host-${1 - index}`, 'data', { header });
          await pipeline(content(sizeBytes), writer);
          assert.ok(arrived.includes(`${host} ${sizeBytes}`));
        });
      });
      await Promise.all(sends);
      assert.equal(arrived.length, 6);
    },
  },
  {
    name: 'a small write is delivered without further writes, also after an idle period, and strings are encoded',
    run: async (cluster) => {
      const { writer, reader } = await openPair(cluster);
      let received = '';
      reader.setEncoding('utf8').on('data', (piece) => {
        received += piece;
      });
      writer.write('é');
      await until(() => received === 'é');
      await sleep(2_500);
      writer.write('');
      writer.write(new Uint8Array([33]));
      await until(() => received === 'é!');
      for (let count = 0; count < 5_000; count += 1) writer.write('2e', 'hex');
      await finished(writer.end());
      assert.equal(received, `é!${'.'.repeat(5_000)}`);
    },
  },
  {
    name: 'a writer may reuse its buffer after the write callback',
    run: async (cluster) => {
      const { writer, reader } = await openPair(cluster);
      const read = checkContent(reader);
      const buffer = Buffer.alloc(300_000);
      for (let at = 0; at < 4 * buffer.length; at += buffer.length) {
        contentAt(at, buffer.length).copy(buffer);
        await new Promise((resolve) => writer.write(buffer, resolve));
      }
      buffer.fill(0);
      await finished(writer.end());
      assert.equal(await read, 4 * buffer.length);
    },
  },
  {
    name: 'a stalled reader applies back-pressure to its own writer only',
    run: async (cluster) => {
      const stalled = await openPair(cluster);
      let writtenBytes = 0;
      let isEnough = false;
      const sent = pipeline(function* () {
        for (const piece of content(Number.POSITIVE_INFINITY)) {
          if (isEnough) return;
          writtenBytes += piece.length;
          yield piece;
        }
      }, stalled.writer);
      for (let before = -1; before < writtenBytes; await sleep(200)) {
        before = writtenBytes;
        assert.ok(writtenBytes < 10 * MIB, `${writtenBytes} bytes are buffered`);
      }
      const other = await openPair(cluster);
      const passing = [checkContent(other.reader), pipeline(content(MIB), other.writer)];
      assert.equal((await Promise.all(passing))[0], MIB);
      isEnough = true;
      assert.equal(await checkContent(stalled.reader), writtenBytes);
      await sent;
    },
  },
];

const handlerCases: readonly EmbedderCase[] = [
  {
    name: 'a stream finishes only after its handler has returned',
    run: async (cluster) => {
      const [read, stored] = [gate(), gate()];
      cluster.node('host-1').streams.accept('slow', async ({ stream }) => {
        await text(stream);
        read.open();
        await stored.opened;
      });
      const writer = await cluster.node('host-0').streams.open('host-1', 'slow');
      writer.end('all');
      await read.opened;
      await sleep(200);
      assert.equal(writer.writableFinished, false);
      stored.open();
      await finished(writer);
    },
  },
  {
    name: 'a synchronous stream handler may use pipe or a data listener',
    run: async (cluster) => {
      const { streams } = cluster.node('host-1');
      const sink = new PassThrough();
      streams.accept('pipe', ({ stream }) => stream.pipe(sink, { end: false }));
      streams.accept('data', ({ stream }) => stream.on('data', (piece) => sink.write(piece)));
      for (const name of ['pipe', 'data']) {
        await pipeline([name], await cluster.node('host-0').streams.open('host-1', name));
      }
      assert.equal(await text(sink.end()), 'pipedata');
    },
  },
  {
    name: 'a handler that does not read to the end fails the writer',
    run: async (cluster) => {
      const faults = faultsOf(cluster.node('host-1'));
      const handlers: Record<string, (stream: Readable) => unknown> = {
        returns: () => {},
        destroys: (stream) => stream.destroy(new Error('no room')),
        'destroys and hangs': (stream) => stream.destroy() && gate().opened,
        breaks: async (stream) => {
          for await (const _ of stream) break;
        },
      };
      const failures = Object.entries(handlers).map(async ([name, handler]) => {
        cluster.node('host-1').streams.accept(name, ({ stream }) => handler(stream));
        const writer = await cluster.node('host-0').streams.open('host-1', name);
        const message = name === 'destroys' ? /no room/ : /its end/;
        const failure = { code: 'ERR_DWCP_HANDLER_FAILED', message };
        await assert.rejects(pipeline(content(MIB), writer), failure);
      });
      await Promise.all(failures);
      assert.deepEqual(faults, []);
    },
  },
  {
    name: 'a handler that destroys its stream with an error after the last byte fails the writer',
    run: async (cluster) => {
      const faults = faultsOf(cluster.node('host-1'));
      const refuse = (stream: Readable) => stream.destroy(new Error('cannot sync'));
      const handlers: readonly ((stream: Readable) => unknown)[] = [
        (stream) => text(stream).then(() => refuse(stream)),
        (stream) => text(stream).then(() => refuse(stream) && gate().opened),
        (stream) => stream.resume().on('end', () => refuse(stream)),
      ];
      for (const [index, handler] of handlers.entries()) {
        cluster.node('host-1').streams.accept(`${index}`, ({ stream }) => handler(stream));
        const writer = await cluster.node('host-0').streams.open('host-1', `${index}`);
        const failure = { code: 'ERR_DWCP_HANDLER_FAILED', message: /after its end: cannot sync/ };
        await assert.rejects(pipeline(content(100), writer), failure);
      }
      assert.deepEqual(faults, []);
    },
  },
  {
    name: 'an exception in a stream handler fails the writer and is reported',
    run: async (cluster) => {
      const faults = faultsOf(cluster.node('host-1'));
      const bug = new Error('a bug');
      const fail = (): never => {
        throw bug;
      };
      const handlers: readonly ((stream: Readable) => unknown)[] = [
        fail,
        (stream) => checkContent(stream, fail),
        (stream) => text(stream).then(fail),
        (stream) => stream.on('data', fail),
        (stream) => stream.resume().on('end', fail),
        (stream) => finished(stream.once('readable', async () => fail())),
      ];
      for (const [index, handler] of handlers.entries()) {
        cluster.node('host-1').streams.accept(`${index}`, ({ stream }) => handler(stream));
        const writer = await cluster.node('host-0').streams.open('host-1', `${index}`);
        const failure = { code: 'ERR_DWCP_HANDLER_FAILED', message: /on host-1 threw: a bug/ };
        await assert.rejects(pipeline(content(100), writer), failure);
      }
      assert.deepEqual(faults, Array(handlers.length).fill(bug));
    },
  },
  {
    name: "an exception in a writer's callback or listener is reported, whatever was thrown",
    run: async (cluster) => {
      const faults = faultsOf(cluster.node('host-0'));
      const bug = Object.assign(new Error(), { message: Object.create(null) });
      const fail = (): never => {
        throw bug;
      };
      const uses: readonly ((writer: Writable) => unknown)[] = [
        (writer) => writer.write('x', fail),
        (writer) => writer.write('x', 'utf8', async () => fail()),
        (writer) => writer.destroy().write('x', fail),
        (writer) => writer.end('x', fail),
        (writer) => writer.end().on('finish', fail),
        (writer) => writer.end().on('finish', async () => fail()),
      ];
      cluster.node('host-1').streams.accept('sink', ({ stream }) => text(stream));
      for (const use of uses) use(await cluster.node('host-0').streams.open('host-1', 'sink'));
      await until(() => faults.length >= uses.length);
      assert.deepEqual(faults, Array(uses.length).fill(bug));
    },
  },
];

const refusalCases: readonly EmbedderCase[] = [
  {
    name: 'a stream that cannot be opened is refused with the cause',
    run: async (cluster) => {
      const { streams } = cluster.node('host-0');
      const stopAccepting = cluster.node('host-1').streams.accept('gone', () => {});
      stopAccepting();
      const noHandler = { code: 'ERR_DWCP_NO_HANDLER', isRetryable: true };
      await assert.rejects(streams.open('host-1', 'gone'), noHandler);
      await assert.rejects(streams.open('host-1', 'gone', { header: 1 }), noHandler);
      await until(() => cluster.node('host-0').groupMembers().length === 3);
      await assert.rejects(streams.open('host-9', 'x'), {
        code: 'ERR_DWCP_PEER_UNKNOWN',
        isRetryable: false,
      });
      const usage = { code: 'ERR_DWCP_USAGE' };
      await assert.rejects(streams.open('host-0', 'x'), { ...usage, message: /itself/ });
      await assert.rejects(streams.open(1 as never, 'x'), usage);
      await assert.rejects(streams.open('host-1', ''), usage);
      await assert.rejects(streams.open('host-1', 'x', { header: [new Date()] }), usage);
      const tooLarge = { code: 'ERR_DWCP_LIMIT', isRetryable: false };
      await assert.rejects(streams.open('host-1', 'x', { header: 'é'.repeat(2048) }), tooLarge);
      assert.throws(() => streams.accept('x', () => {}, { signal: 1 as never }), usage);
      assert.throws(() => streams.accept('x', null as never), usage);
      streams.accept('x', () => {});
      assert.throws(() => streams.accept('x', () => {}), usage);
      cluster.isolate('host-1');
      const late = streams.open('host-1', 'x', { timeoutMs: 50 });
      await assert.rejects(late, { code: 'ERR_DWCP_TIMEOUT' });
    },
  },
  {
    name: 'the number of streams to one host is limited, and closing one frees a slot',
    run: async (cluster) => {
      cluster.node('host-1').streams.accept('many', ({ stream }) => stream.resume());
      const open = () => cluster.node('host-0').streams.open('host-1', 'many');
      const writers = await Promise.all(Array.from({ length: STREAM_LIMITS.perPeer }, open));
      await assert.rejects(open(), { code: 'ERR_DWCP_LIMIT' });
      writers.pop()?.destroy();
      await finished((await open()).end());
    },
  },
];

const faultCases: readonly EmbedderCase[] = [
  {
    name: 'a destroyed or aborted writer fails the reader, and no error listener is required',
    run: async (cluster) => {
      const faults = faultsOf(cluster.node('host-1'));
      const cancelled = { code: 'ERR_DWCP_CANCELLED' };
      const { writer, reader } = await openPair(cluster);
      writer.write('half', () => writer.destroy(new Error('the disk failed')));
      await assert.rejects(text(reader), { ...cancelled, message: /the disk failed/ });

      let unread: Readable | undefined;
      cluster.node('host-1').streams.accept('plain', ({ stream }) => {
        unread = stream.resume();
      });
      const abort = new AbortController();
      const aborted = await cluster.node('host-0').streams.open('host-1', 'plain', abort);
      abort.abort();
      await until(() => unread?.closed);
      await assert.rejects(finished(aborted), { ...cancelled, isRetryable: false });
      assert.equal(unread?.readableEnded, false);
      assert.deepEqual(faults, []);
    },
  },
  {
    name: 'a stream survives connection losses while it opens, transfers data and finishes',
    run: async (cluster) => {
      const cuts: Promise<void>[] = [];
      const cut = (): void => void cuts.push(cutAndHeal(cluster));
      const sizes: number[] = [];
      cluster.node('host-1').streams.accept('cut', async ({ stream }) => {
        cut();
        sizes.push(await checkContent(stream, (bytes) => bytes > MIB && cuts.length < 3 && cut()));
        await Promise.all(cuts);
        cut();
      });
      const opening = cluster.node('host-0').streams.open('host-1', 'cut', { timeoutMs: 100_000 });
      cut();
      await pipeline(content(3 * MIB), await opening);
      assert.deepEqual(sizes, [3 * MIB]);
      assert.equal((await Promise.all(cuts)).length, 4);
    },
  },
  ...(['host-0', 'host-1'] as const).flatMap((host): EmbedderCase[] => {
    const side = host === 'host-0' ? 'writer' : 'reader';
    return [
      {
        name: `both ends fail when the ${side}'s node stops`,
        run: async (cluster) => {
          const { writer, reader } = await openPair(cluster);
          const { streams } = cluster.node(host);
          const closed = { code: 'ERR_DWCP_CLOSED' };
          writer.write('half');
          const ends = [
            assert.rejects(text(reader), { ...closed, isRetryable: side === 'writer' }),
            assert.rejects(finished(writer), { ...closed, isRetryable: side === 'reader' }),
          ];
          await Promise.all([cluster.stop(host), ...ends]);
          await assert.rejects(streams.open('host-2', 'x'), closed);
        },
      },
      {
        name: `a stream fails when the ${side}'s node restarts unseen, and the next one works`,
        run: async (cluster) => {
          const { writer, reader } = await openPair(cluster);
          writer.write('half');
          const survivor = side === 'writer' ? text(reader) : finished(writer);
          const failed = assert.rejects(survivor, {
            code: 'ERR_DWCP_PEER_UNREACHABLE',
            isRetryable: true,
          });
          cluster.isolate(host);
          await cluster.stop(host);
          cluster.heal();
          await cluster.start(host);
          await failed;
          const next = await openPair(cluster);
          next.writer.end('whole');
          assert.equal(await text(next.reader), 'whole');
          await finished(next.writer);
        },
      },
    ];
  }),
];

export const streamCases: readonly EmbedderCase[] = [
  ...transferCases,
  ...handlerCases,
  ...refusalCases,
  ...faultCases,
];
