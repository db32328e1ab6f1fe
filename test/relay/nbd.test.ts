/**
 * Sends a disk through two relays. The test plays both the NBD client and the server, message by
 * message.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { describe, type TestContext, test } from 'node:test';
import { until } from '../util/until.ts';
import { type Pair, startPair } from './pair.ts';

const PAGE = 4096;
const [READ, WRITE, FLUSH, WRITE_ZEROES, WRITE_FUA] = [0, 1, 3, 6, 0x10001];
const [GO, EXTENDED_HEADERS] = [7, 11];
const ENOSPC = 28;

function encodeUint32s(...numbers: readonly number[]): Buffer {
  const bytes = Buffer.alloc(4 * numbers.length);
  for (const [index, number] of numbers.entries()) bytes.writeUInt32BE(number, 4 * index);
  return bytes;
}

const greeting = Buffer.from('NBDMAGICIHAVEOPT\x00\x03');
const option = (which: number): Buffer => encodeUint32s(0x49484156, 0x454f5054, which, 0);
const optionReply = (...rest: number[]): Buffer => encodeUint32s(0x3e889, 0x045565a9, ...rest);
const request = (command: number, cookie: number, offset = 0, bytes = 0): Buffer =>
  encodeUint32s(0x25609513, command, 0, cookie, 0, offset, bytes);
const write = (cookie: number, offset: number, data: Buffer, command = WRITE): Buffer =>
  Buffer.concat([request(command, cookie, offset, data.length), data]);
const reply = (cookie: number, error = 0): Buffer => encodeUint32s(0x67446698, error, 0, cookie);

class Speaker {
  readonly socket: Socket;
  unread = Buffer.alloc(0);

  constructor(socket: Socket) {
    this.socket = socket.on('data', (piece) => {
      this.unread = Buffer.concat([this.unread, piece]);
    });
  }

  send(...parts: readonly Buffer[]): void {
    this.socket.write(Buffer.concat(parts));
  }

  /** Expects exactly these bytes, and nothing after them. */
  async expectBytes(...parts: readonly Buffer[]): Promise<void> {
    const wanted = Buffer.concat(parts);
    await until(
      () => this.unread.length >= wanted.length || !this.socket.readable,
      'the bytes have come',
      { withinMs: 300_000 },
    );
    assert.ok(
      this.unread.equals(wanted),
      `heard ${this.unread.length} bytes: ${this.unread.toString('hex', 0, 64)}`,
    );
    this.unread = Buffer.alloc(0);
  }
}

/** Performs the NBD handshake. The request for extended headers never reaches the server. */
async function shakeHands(
  t: TestContext,
): Promise<{ pair: Pair; client: Speaker; server: Speaker }> {
  const served: Socket[] = [];
  const pair = await startPair(t, (socket) => served.push(socket));
  const client = new Speaker(pair.dial());
  await until(() => served.length > 0, 'the server is dialled', { withinMs: 300_000 });
  const server = new Speaker(served[0] as Socket);
  server.send(greeting);
  await client.expectBytes(greeting);
  client.send(encodeUint32s(3), option(EXTENDED_HEADERS));
  await client.expectBytes(optionReply(EXTENDED_HEADERS, 0x80000001, 0));
  client.send(option(GO));
  await server.expectBytes(encodeUint32s(3), option(GO));
  // 1 GiB, with FLUSH and FUA.
  const exported = [optionReply(GO, 3, 12, 0, 0x4000, 0x000d), optionReply(GO, 1, 0)];
  server.send(...exported);
  await client.expectBytes(...exported);
  return { pair, client, server };
}

describe('NBD through two relays', () => {
  const block = randomBytes(16 * PAGE);

  test('a write is acknowledged immediately, and a FLUSH only after the server has completed the write and the FLUSH', async (t) => {
    const { client, server } = await shakeHands(t);
    client.send(write(70, 0, block), request(FLUSH, 71));
    await server.expectBytes(write(1, 0, block));
    server.send(reply(1));
    await server.expectBytes(request(FLUSH, 2));
    await client.expectBytes(reply(70));
    server.send(reply(2));
    await client.expectBytes(reply(71));
  });

  test('a repeated FLUSH is forwarded to the server only after another write', async (t) => {
    const { client, server } = await shakeHands(t);
    client.send(request(FLUSH, 70));
    await server.expectBytes(request(FLUSH, 1));
    server.send(reply(1));
    await client.expectBytes(reply(70));
    client.send(request(FLUSH, 71), write(72, 0, block), request(FLUSH, 73));
    await server.expectBytes(write(2, 0, block));
    server.send(reply(2));
    await server.expectBytes(request(FLUSH, 3));
    await client.expectBytes(reply(71), reply(72));
  });

  for (const encode of ['always', 'never'] as const) {
    test(`the connection is dropped if the server goes silent after its greeting (encode: ${encode})`, async (t) => {
      const pair = await startPair(t, (socket) => socket.write(greeting), {
        encode,
        handshakeTimeoutMs: 200,
      });
      pair.dial().once('data', function (this: Socket) {
        this.write(Buffer.concat([encodeUint32s(3), option(GO)]));
      });
      assert.match(`${(await pair.ended()).reason}`, /did not answer in time/);
    });
  }

  test('with encoding off, the handshake counts as complete once GO is acknowledged', async (t) => {
    const before = [greeting, optionReply(EXTENDED_HEADERS, 1, 0), optionReply(GO, 3, 4, 0)];
    const answers = [before, [...before, optionReply(GO, 1, 0)]];
    const pair = await startPair(t, (socket) => socket.end(Buffer.concat(answers.shift() ?? [])), {
      encode: 'never',
    });
    for (const stage of ['handshake', 'disk']) {
      pair.dial().end();
      assert.equal((await pair.ended()).stage, stage);
    }
  });

  test('a FLUSH is never acknowledged after a failed write', async (t) => {
    const { pair, client, server } = await shakeHands(t);
    client.send(write(70, PAGE, block), request(FLUSH, 71));
    await server.expectBytes(write(1, PAGE, block));
    server.send(reply(1, ENOSPC), reply(2));
    assert.match(`${(await pair.ended()).reason}`, /WRITE at byte 4096: No space left/);
    await until(() => !client.socket.readable, 'the client is cut off', { withinMs: 300_000 });
    await client.expectBytes(reply(70));
  });

  test('a rewrite that changes one page of 16 forwards only that page, after the overlapping write completes', async (t) => {
    const { client, server } = await shakeHands(t);
    const changed = Buffer.from(block).fill(7, 5 * PAGE, 6 * PAGE);
    client.send(write(70, 0, block), write(71, 0, changed));
    await client.expectBytes(reply(70), reply(71));
    await server.expectBytes(write(1, 0, block));
    server.send(reply(1));
    await server.expectBytes(write(2, 5 * PAGE, Buffer.alloc(PAGE, 7)));
  });

  test('a page is written again if part of it was zeroed in the meantime', async (t) => {
    const { client, server } = await shakeHands(t);
    client.send(write(70, 0, block), request(WRITE_ZEROES, 71, 512, 512), write(72, 0, block));
    await server.expectBytes(write(1, 0, block));
    server.send(reply(1));
    await server.expectBytes(request(WRITE_ZEROES, 2, 512, 512));
    server.send(reply(2));
    await server.expectBytes(write(3, 0, block.subarray(0, PAGE)));
  });

  test('reads and FUA writes are answered by the server, not by the relay', async (t) => {
    const { client, server } = await shakeHands(t);
    client.send(write(70, 0, block, WRITE_FUA), request(READ, 71, 2 ** 20, 4));
    await server.expectBytes(write(1, 0, block, WRITE_FUA), request(READ, 2, 2 ** 20, 4));
    server.send(reply(2), encodeUint32s(42), reply(1));
    await client.expectBytes(reply(71), encodeUint32s(42), reply(70));
  });

  test('zeros and previously sent pages reach the server without their bytes crossing the link', async (t) => {
    const { pair, client, server } = await shakeHands(t);
    for (const [index, data] of [block, block, Buffer.alloc(block.length)].entries()) {
      client.send(write(70, index * data.length, data));
      await server.expectBytes(write(index + 1, index * data.length, data));
      server.send(reply(index + 1));
    }
    for (const { socket } of [client, server]) socket.end();
    const { knownPages, zeroPages, wireBytes, reason } = await pair.ended();
    assert.deepEqual(
      { knownPages, zeroPages, reason },
      { knownPages: 16, zeroPages: 16, reason: null },
    );
    assert.ok(wireBytes < 1.5 * block.length);
  });
});
