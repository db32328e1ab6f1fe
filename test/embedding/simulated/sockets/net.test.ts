import '../../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import net from 'node:net';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { planOf, violationOf } from '../agents.ts';
import { codeOf, served } from './runs.ts';

const outcomeOf = (socket: net.Socket): Promise<string> => text(socket).catch(codeOf);

test('a socket carries bytes both ways, also after one side has ended', async () => {
  const answer = await served(
    () =>
      void net
        .createServer({ allowHalfOpen: true }, (socket) => {
          let length = 0;
          socket.on('data', (bytes) => (length += bytes.length));
          socket.on('end', () =>
            socket.end(`${length} from ${socket.remoteAddress} at ${socket.localPort}`),
          );
        })
        .listen(80),
    () => text(net.connect(80, 'host-0').end(Buffer.alloc(1_000_000))),
  );
  assert.equal(answer, '1000000 from test at 80');
});

test('a writer waits for a reader that has paused', async () => {
  let written = 0;
  const counts = await served(
    () => {
      written = 0;
      const flood = async (socket: net.Socket): Promise<void> => {
        for (; written < 64; written += 1)
          if (!socket.write(Buffer.alloc(65_536))) await once(socket, 'drain');
        socket.end();
      };
      net.createServer(flood).listen(80);
    },
    async () => {
      const socket = net.connect(80, 'host-0').pause();
      await sleep(1_000);
      return [written < 10, (await text(socket)).length];
    },
  );
  assert.deepEqual(counts, [true, 64 * 65_536]);
});

test('a closed port refuses, a taken one cannot be bound, and a loopback listener serves only its host and the test', async () => {
  const seen: string[] = [];
  const fromTest = await served(
    async ({ id }) => {
      const greet = () => net.createServer((socket) => socket.end('hello'));
      if (id === 'host-0') {
        seen.length = 0;
        await once(greet().listen(80, 'localhost'), 'listening');
        seen.push(await once(greet().listen(80), 'listening').then(String, codeOf));
        seen.push(await once(greet().listen(81, 'host-1'), 'listening').then(String, codeOf));
      }
      await sleep(id === 'host-0' ? 10 : 50);
      seen.push(
        `${id} ${await outcomeOf(net.connect(80, id === 'host-0' ? 'localhost' : 'host-0'))}`,
      );
    },
    () => Promise.all([80, 81].map((port) => outcomeOf(net.connect(port, 'host-0')))),
    { hosts: 2 },
  );
  assert.deepEqual(fromTest, ['hello', 'ECONNREFUSED']);
  assert.deepEqual(seen, ['EADDRINUSE', 'EADDRNOTAVAIL', 'host-0 hello', 'host-1 ECONNREFUSED']);
});

test('a crash ends a handler and breaks its connection, and the next agent serves the port', async () => {
  const plan = planOf({ kind: 'crash', host: 0, atUs: 500_000, forUs: 1_000_000 });
  let finished = 0;
  const get = (): Promise<string> =>
    new Promise((resolve, reject) => http.get('http://host-0/', resolve).on('error', reject)).then(
      (reply) => text(reply as http.IncomingMessage),
      codeOf,
    );
  const answers = await served(
    () =>
      void http
        .createServer(async (_, reply) => {
          await sleep(1_000).finally(() => (finished += 1));
          reply.end('done');
        })
        .listen(80),
    async () => {
      finished = 0;
      return [await get(), await get(), await sleep(2_000).then(get), finished];
    },
    { plan, timing: { setUpUs: 1_000_000 } },
  );
  assert.deepEqual(answers, ['ECONNRESET', 'ECONNREFUSED', 'done', 1]);
});

test('a partition delays a connection without breaking it, and a long silence is a time-out', async () => {
  const plan = planOf({ kind: 'partition', side: [0], oneWay: false, atUs: 0, forUs: 2_000_000 });
  const seen = await served(
    () => void net.createServer((socket) => socket.on('error', () => {}).write('hello')).listen(80),
    async () => {
      const startMs = Date.now();
      const socket = net.connect(80, 'host-0');
      await once(socket, 'data');
      const helloMs = Date.now() - startMs;
      await once(socket.setTimeout(5_000), 'timeout');
      return [helloMs, Date.now() - startMs].map((ms) => Math.round(ms / 1_000));
    },
    { plan, timing: { setUpUs: 1_000_000 } },
  );
  assert.deepEqual(seen, [2, 7]);
});

test("hosts share no connection through http's global agent, and a server dates its answers by its own clock", async () => {
  const seen: string[] = [];
  const date = await served(
    async ({ id }) => {
      await sleep(id === 'host-0' ? 200 : 400);
      for (const _ of [1, 2]) await text((await once(http.get('http://test/'), 'response'))[0]);
    },
    async () => {
      seen.length = 0;
      const server = http.createServer((_, reply) => reply.end()).listen(80);
      server.on('connection', (socket) => seen.push(`${socket.remoteAddress}`));
      await sleep(1_000);
      const { headers } = await fetch('http://localhost/');
      await once(server.close(), 'close');
      return headers.get('date') === new Date().toUTCString();
    },
    { hosts: 2 },
  );
  assert.deepEqual([date, seen], [true, ['host-0', 'host-1', 'test']]);
});

test('TLS, Unix sockets and real machines are refused with the reason', async () => {
  for (const [call, reason] of [
    [() => fetch('https://host-0/'), /TLS draws its keys/],
    [() => net.connect('/run/service.sock'), /only TCP is simulated/],
    [() => fetch('http://service.invalid/'), /"service.invalid" is not a simulated host/],
  ] as const) {
    const violation = await violationOf(
      async () =>
        void (await Promise.resolve()
          .then<unknown>(call)
          .catch(() => {})),
    );
    assert.equal(violation?.checker, 'tripwire');
    assert.match(violation.message, reason);
  }
});
