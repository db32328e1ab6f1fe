import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import type { CodecPolicy } from '../../src/ports/transport.ts';
import { FRAME_TYPE, frame } from '../faults/frames.ts';
import { RawPeer } from '../faults/raw-peer.ts';
import { until } from '../util/until.ts';
import { MIB, type Pair, type PairOptions, pairUp, someKeys } from './bulk-pair.ts';

const TRANSFER = { transferId: 5, epoch: 2, windowBytes: MIB };
const LZ4: CodecPolicy = { kind: 'fixed', codec: 'lz4', level: 1 };
const ADAPTIVE: CodecPolicy = { kind: 'adaptive' };
const LZ4_FLAG = 1 << 4;
/** A third is random. The rest compresses well, and shows any change of order. */
const BYTES = Buffer.concat([
  randomBytes(4 * MIB),
  ...Array.from({ length: 2048 }, (_, index) => Buffer.alloc(4097, `block ${index};`)),
]);

interface Tunnel {
  readonly pair: Pair;
  readonly listenPath: string;
  readonly reader: Socket;
}

async function openTunnel(t: TestContext, options: Partial<PairOptions> = {}): Promise<Tunnel> {
  const pair = await pairUp({ streams: 4, chunkBytes: 65_536, ...options });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bytes-'));
  const connectPath = join(directory, 'target');
  const server = createServer().listen(connectPath);
  await once(server, 'listening');
  pair.target.receiveBytes({ ...TRANSFER, connectPath }, () => {});
  const [reader] = await once(server, 'connection');
  t.after(() => {
    reader.destroy();
    server.close();
    pair.close();
    rmSync(directory, { recursive: true });
  });
  return { pair, listenPath: join(directory, 'source'), reader };
}

/** Checks that `BYTES` arrive and are acknowledged, and returns the sender's counters. */
async function send(
  { pair, listenPath, reader }: Tunnel,
  policy: CodecPolicy,
  isAlreadyEncoded = false,
) {
  pair.source.setCodecPolicy(policy);
  const sender = pair.source.sendBytes({ ...TRANSFER, listenPath, isAlreadyEncoded }, () => {});
  connect(listenPath).end(BYTES);
  assert.ok((await buffer(reader)).equals(BYTES));
  await until(() => sender.counters().ackedBytes === BYTES.length);
  assert.deepEqual(pair.lost, []);
  return sender.counters();
}

test('a link that encodes compresses a byte stream, except for its random bytes', async (t) => {
  for (const policy of [LZ4, ADAPTIVE]) {
    for (const keys of [null, someKeys()]) {
      const { wireBytes, compressedBytes = 0 } = await send(await openTunnel(t, { keys }), policy);
      assert.ok(wireBytes < 4.5 * MIB, `${wireBytes} bytes on the wire`);
      assert.equal(Math.round(compressedBytes / MIB), 8);
    }
  }
});

test('a byte stream is not compressed on a raw link or if it is already encoded', async (t) => {
  for (const { wireBytes } of [
    await send(await openTunnel(t), { kind: 'raw' }),
    await send(await openTunnel(t), ADAPTIVE, true),
  ])
    assert.ok(wireBytes > BYTES.length);
});

/** An LZ4 block that repeats its first byte, and ends in five literals as every block must. */
const LZ4_BLOCK = Buffer.from([0x1f, 7, 1, 0, ...Array(255).fill(255), 0, 0x50, 7, 7, 7, 7, 7]);
const LZ4_BLOCK_RAW_BYTES = 1 + 19 + 255 * 255 + 5;

/** Sends the block once under each sequence number, and returns the error that closes the stream. */
async function refusalOf({ pair }: Tunnel, sequences: number[], rawBytes: number) {
  const peer = new RawPeer(pair.port);
  await peer.join();
  peer.drain();
  const header = { ...TRANSFER, type: FRAME_TYPE.chunkBytes, flags: LZ4_FLAG, rawBytes };
  for (const seq of sequences)
    peer.send(frame({ ...header, seq, encodedBytes: LZ4_BLOCK.length }, LZ4_BLOCK));
  await until(() => pair.lost.length > 0);
  return String(pair.lost[0]?.message);
}

test('a compressed chunk is refused if it expands to another length than its header says', async (t) => {
  for (const rawBytes of [LZ4_BLOCK_RAW_BYTES - 1, LZ4_BLOCK_RAW_BYTES + 1])
    assert.match(await refusalOf(await openTunnel(t), [1], rawBytes), /does not match its header/);
});

test('compressed chunks cannot make the receiver hold more than its window', async (t) => {
  // Without the first chunk, none of these can be passed on.
  const sequences = Array.from({ length: 20 }, (_, index) => index + 2);
  const tunnel = await openTunnel(t);
  assert.match(await refusalOf(tunnel, sequences, LZ4_BLOCK_RAW_BYTES), /credit exceeded/);
  assert.equal(tunnel.pair.target.counters().chunksWritten, 16);
});
