import '../../../../sim/tripwires.ts';
import assert from 'node:assert/strict';
import { once } from 'node:events';
import http from 'node:http';
import http2 from 'node:http2';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import grpc from '@grpc/grpc-js';
import Fastify from 'fastify';
import undici from 'undici';
import { WebSocket, WebSocketServer } from 'ws';
import { codeOf, served } from './runs.ts';

test("Fastify serves Node's fetch and undici, and closes", async () => {
  const answers = await served(
    async (node, { signal }) => {
      const app = Fastify().post('/:name', async ({ params, body }) => ({
        host: node.id,
        params,
        body,
      }));
      await app.listen({ host: '0.0.0.0', port: 80 });
      await once(signal, 'abort');
      await app.close();
    },
    async (cluster) => {
      const request = {
        method: 'POST',
        body: '{"n":1}',
        headers: { 'content-type': 'application/json' },
      } as const;
      // Node keeps 250 timings of requests, and then sets a timer.
      for (let count = 0; count < 260; count += 1)
        await (await fetch('http://host-0/a', request)).text();
      await cluster.restart('host-0');
      await sleep(100);
      return [
        await (await fetch('http://host-0/a', request)).text(),
        await (await undici.request('http://host-0/b', request)).body.text(),
        await (
          await undici.fetch('http://host-0/c', { ...request, dispatcher: new undici.Agent() })
        ).text(),
      ];
    },
  );
  const expected = [...'abc'].map((name) =>
    JSON.stringify({ host: 'host-0', params: { name }, body: { n: 1 } }),
  );
  assert.deepEqual(answers, expected);
});

test("undici's time-outs fire on the caller's clock, in every run", async () => {
  const codes = await served(
    () => void http.createServer(() => {}).listen(80),
    async (cluster) => {
      const dispatcher = new undici.Agent({ headersTimeout: 3_000 });
      const silent = await undici.request('http://host-0/', { dispatcher }).catch(codeOf);
      cluster.kill('host-0');
      const off = await fetch('http://host-0/').catch(codeOf);
      await cluster.restart('host-0');
      return [silent, off];
    },
  );
  assert.deepEqual(codes, ['UND_ERR_HEADERS_TIMEOUT', 'UND_ERR_CONNECT_TIMEOUT']);
});

test('ws echoes compressed messages, and draws nothing from the seed', async () => {
  const [echo, code] = await served(
    () =>
      void new WebSocketServer({ port: 80, perMessageDeflate: true }).on('connection', (socket) =>
        socket.on('message', (message) => socket.send(message)),
      ),
    async () => {
      const socket = new WebSocket('ws://host-0/');
      await once(socket, 'open');
      socket.send('word '.repeat(10_000));
      const [message] = await once(socket, 'message');
      socket.close(4_000);
      return [String(message), (await once(socket, 'close'))[0], Math.random()];
    },
  );
  assert.deepEqual([echo, code], ['word '.repeat(10_000), 4_000]);
});

test('HTTP/2 serves requests', async () => {
  const answer = await served(
    () =>
      void http2
        .createServer(async (request, reply) => reply.end(`${request.url} ${await text(request)}`))
        .listen(80),
    () =>
      text(
        http2.connect('http://host-0').request({ ':method': 'POST', ':path': '/a' }).end('body'),
      ),
  );
  assert.equal(answer, '/a body');
});

const method = (name: string, isStream: boolean) => ({
  path: `/Echo/${name}`,
  requestStream: isStream,
  responseStream: isStream,
  requestSerialize: Buffer.from,
  responseSerialize: Buffer.from,
  requestDeserialize: String,
  responseDeserialize: String,
});
const ECHO = { once: method('once', false), each: method('each', true) };

test('grpc-js makes calls and streams, passes errors and deadlines, and reconnects after a restart', async () => {
  const seen = await served(
    (_, { signal }) => {
      const server = new grpc.Server();
      signal.addEventListener('abort', () => server.forceShutdown());
      server.addService(ECHO, {
        once: ({ request }: { request: string }, done: grpc.sendUnaryData<string>) => {
          if (request !== 'silence')
            done(request === 'fail' ? { code: grpc.status.NOT_FOUND } : null, request);
        },
        each: (call: grpc.ServerDuplexStream<string, string>) => call.pipe(call),
      });
      server.bindAsync('0.0.0.0:80', grpc.ServerCredentials.createInsecure(), assert.ifError);
    },
    async (cluster) => {
      const client = new grpc.Client('host-0:80', grpc.credentials.createInsecure());
      const call = (word: string): Promise<unknown> =>
        new Promise((resolve) => {
          const metadata = new grpc.Metadata({ waitForReady: true });
          client.makeUnaryRequest<string, string>(
            ECHO.once.path,
            Buffer.from,
            String,
            word,
            metadata,
            { deadline: Date.now() + 5_000 },
            (error, answer) => resolve(error === null ? answer : grpc.status[error.code]),
          );
        });
      const answers = [await call('a'), await call('fail'), await call('silence')];
      const stream = client.makeBidiStreamRequest<string, string>(
        ECHO.each.path,
        Buffer.from,
        String,
      );
      stream.write('b');
      answers.push(await stream.end('c').toArray());
      const [cutOff] = await Promise.all([
        call('silence'),
        sleep(100).then(() => cluster.restart('host-0')),
      ]);
      return [...answers, cutOff, await call('d')];
    },
  );
  assert.deepEqual(seen, ['a', 'NOT_FOUND', 'DEADLINE_EXCEEDED', ['b', 'c'], 'UNAVAILABLE', 'd']);
});
