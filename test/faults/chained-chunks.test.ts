/** The receiver of a chain (`native/codec/chain.h`), with the sender played by hand. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { createRegion } from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { pairUp } from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { FRAME_TYPE, frame } from './frames.ts';
import { RawPeer } from './raw-peer.ts';

const NAME = { transferId: 1, epoch: 1 };
const CHAIN_FLAGS = 3 << 4;
const ZSTD_MAGIC = [0x28, 0xb5, 0x2f, 0xfd];

/** A zstd block that repeats one byte. */
function repeated(byte: number, count: number): Buffer {
  const block = Buffer.alloc(4, byte);
  block.writeUIntLE((count << 3) | 0b010, 0, 3);
  return block;
}

/** Chunk `number` of a chain. It fills the page of that number with `number + 1`. */
function chunk(number: number, { chain = 0, windowLog = 25, seq = number + 1 } = {}): Buffer {
  const isFirst = number === 0;
  const payload = Buffer.concat([
    Buffer.from(Uint16Array.of(number, 0, chain, Number(isFirst)).buffer),
    Buffer.from(isFirst ? [...ZSTD_MAGIC, 0, (windowLog - 10) << 3] : []),
    repeated(number + 1, PAGE_BYTES),
    repeated(0, 4),
  ]);
  const sizes = { mapEntries: 1, rawBytes: PAGE_BYTES, encodedBytes: payload.length };
  const map = Buffer.from(Uint32Array.of(number, 1).buffer);
  const fields = { type: FRAME_TYPE.chunkPages, ...NAME, seq, flags: CHAIN_FLAGS, ...sizes };
  return frame(fields, Buffer.concat([map, payload]));
}

async function receive(t: TestContext, chunks: readonly Buffer[]) {
  const pair = await pairUp({ streams: 1 });
  const region = createRegion({ name: 'to', sizeBytes: 3 * PAGE_BYTES });
  const errors: string[] = [];
  const receiver = pair.target.receivePages({ ...NAME, region }, ({ error }) => {
    errors.push(error.code);
  });
  const peer = new RawPeer(pair.port);
  t.after(() => {
    for (const each of [peer, receiver, pair, region]) each.close();
  });
  await peer.join();
  peer.drain();
  peer.send(Buffer.concat(chunks));
  await until(() => errors.length > 0 || receiver.counters().writtenPages === 3);
  return { errors, memory: readFileSync(`/proc/self/fd/${region.fd}`) };
}

test('chunks of a chain that come out of order, or twice, are decoded once and in order', async (t) => {
  const { errors, memory } = await receive(t, [chunk(2), chunk(1), chunk(2), chunk(0)]);
  assert.deepEqual(errors, []);
  assert.deepEqual(memory, Buffer.concat([1, 2, 3].map((byte) => Buffer.alloc(PAGE_BYTES, byte))));
});

const INVALID = {
  'a window above 32 MiB': [chunk(0, { windowLog: 26 })],
  'a fifth chain': [chunk(0, { chain: 4 })],
  'two chunks for one place in a chain': [chunk(1), chunk(1, { seq: 3 })],
};

for (const [what, chunks] of Object.entries(INVALID)) {
  test(`a transfer fails on ${what}, and writes nothing`, async (t) => {
    const { errors, memory } = await receive(t, chunks);
    assert.deepEqual(errors, ['ERR_DWCP_PROTOCOL']);
    assert.deepEqual(memory, Buffer.alloc(3 * PAGE_BYTES));
  });
}
