/** Streams die at random moments; `DWCP_SEED` replays a run. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import type { BulkStream } from '../../src/ports/transport.ts';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  type Pair,
  pairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { seed } from '../util/seed.ts';
import { tcpProxy } from './tcp-proxy.ts';

const REPETITIONS = 60;

/**
 * Random numbers from a hash of the seed and a counter, so that they are the same on every machine.
 */
class Draw {
  readonly #seed: number;
  #count = 0;

  constructor(seed: number) {
    this.#seed = seed;
  }

  below(bound: number): number {
    this.#count += 1;
    const digest = createHash('sha256').update(`${this.#seed} ${this.#count}`).digest();
    return digest.readUInt32LE(0) % bound;
  }
}

/**
 * Checks `due` after every event-loop turn, without sleeping, so that it keeps up with a running
 * transfer.
 */
function whenever(due: () => boolean, act: () => void): () => void {
  let stopped = false;
  const poll = (): void => {
    if (stopped) return;
    if (due()) act();
    else setImmediate(poll);
  };
  poll();
  return () => {
    stopped = true;
  };
}

/** Closes one of the link's streams at either end, but never the last one. */
function killOne(pair: Pair, draw: Draw): void {
  const streams: readonly BulkStream[] = draw.below(2) === 0 ? pair.streams : pair.accepted;
  const alive = streams.filter((stream) => stream.info() !== null);
  if (alive.length > 1) alive[draw.below(alive.length)]?.close();
}

test(`pages arrive intact when streams are killed at random moments, ${REPETITIONS} times, seed ${seed}`, async () => {
  let reinjected = 0;
  let killed = 0;
  for (let index = 0; index < REPETITIONS; index++) {
    const draw = new Draw(seed * 1000 + index);
    const streams = 2 + draw.below(5);
    const windowBytes = draw.below(3) === 0 ? 128 * 1024 : 2 * MIB;
    const pair = await pairUp({ streams, windowBytes, chunkBytes: 64 * 1024 });
    const stops: (() => void)[] = [];
    try {
      pair.source.setMaxBandwidth((50 + draw.below(300)) * MIB);
      const transferResult = await transferPages(pair, (2 + draw.below(6)) * MIB, () => {
        for (let kills = 1 + draw.below(streams - 1); kills > 0; kills--) {
          const at = draw.below(60);
          stops.push(
            whenever(
              () => pair.source.counters().chunksSent >= at,
              () => killOne(pair, draw),
            ),
          );
        }
      });
      assertEqualMemory(transferResult);
      reinjected += pair.source.counters().chunksReinjected;
      killed += streams - pair.source.counters().streams;
    } catch (cause) {
      throw new Error(`repetition ${index} of seed ${seed}`, { cause });
    } finally {
      for (const stop of stops) stop();
      pair.close();
    }
  }
  assert.ok(killed >= 50, `only ${killed} streams were killed`);
  assert.ok(reinjected > 0, 'no kill ever hit a chunk on its way');
});

/**
 * Leaves the link with one stream, which drops everything after `passedBytes`, because the sender
 * could avoid it if it had another. Once bytes are lost, `count` healthy streams replace it.
 */
async function loseChunks(pair: Pair, passedBytes: number, count: number) {
  const proxy = await tcpProxy(pair.port, (_bytes, offset) => offset < passedBytes);
  const doomed = await dialJoined(pair.dialling, pair.source, proxy.port);
  for (const stream of pair.streams) stream.close();
  const replacements: BulkStream[] = [];
  const replace = async (): Promise<void> => {
    while (replacements.length < count)
      replacements.push(await dialJoined(pair.dialling, pair.source, pair.port));
    doomed.close();
  };
  const stopPolling = whenever(
    () => proxy.swallowedBytes() > 0,
    () => void replace(),
  );
  const close = (): void => {
    stopPolling();
    proxy.close();
  };
  return { replacements, close };
}

test('chunks in flight on a killed stream are resent over the other streams', async () => {
  const pair = await pairUp({ streams: 1 });
  const proxy = await loseChunks(pair, 200_000, 2);
  try {
    const transferResult = await transferPages(pair, 32 * MIB, () => {});
    assertEqualMemory(transferResult);
    assert.ok(pair.source.counters().chunksReinjected > 0);
    assert.equal(pair.source.counters().streams, 2);
  } finally {
    proxy.close();
    pair.close();
  }
});

test("a tunnelled byte stream arrives intact while the link's streams are killed one after another", async () => {
  const pair = await pairUp({ streams: 1, windowBytes: MIB, chunkBytes: 64 * 1024 });
  const proxy = await loseChunks(pair, 300_000, 4);
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-kills-'));
  const name = { transferId: 5, epoch: 2 };
  const bytes = Buffer.alloc(24 * MIB);
  for (let at = 0; at < bytes.length; at += 4) bytes.writeUInt32LE(at, at);
  const received: Buffer[] = [];
  const sink = createServer((socket) =>
    socket.on('data', (piece) => received.push(piece as Buffer)),
  );
  try {
    const connectPath = join(directory, 'target');
    await new Promise<void>((resolve) => sink.listen(connectPath, resolve));
    const windowBytes = MIB;
    await new Promise<void>((resolve, reject) => {
      pair.target.receiveBytes({ ...name, connectPath, windowBytes }, (event) => {
        if (event.type === 'failed') reject(event.error);
      });
      const listenPath = join(directory, 'source');
      pair.source.sendBytes({ ...name, listenPath, windowBytes }, (event) => {
        if (event.type === 'drained') resolve();
        else if (event.type === 'failed') reject(event.error);
      });
      // Kill a stream after writing each quarter of the data, while most of that quarter is in
      // flight.
      const local = connect(listenPath);
      const quarterBytes = bytes.length / 4;
      for (let quarter = 0; quarter < 4; quarter++) {
        const piece = bytes.subarray(quarter * quarterBytes, (quarter + 1) * quarterBytes);
        local.write(piece, () => {
          if (quarter < 3) proxy.replacements[quarter]?.close();
        });
      }
      local.end();
    });
    const whole = (): number => received.reduce((sum, piece) => sum + piece.length, 0);
    while (whole() < bytes.length) await new Promise((resolve) => setImmediate(resolve));
    assert.ok(Buffer.concat(received).equals(bytes), 'bytes differ');
    assert.equal(pair.source.counters().streams, 1);
    assert.ok(pair.source.counters().chunksReinjected > 0);
  } finally {
    sink.close();
    proxy.close();
    pair.close();
    rmSync(directory, { recursive: true });
  }
});
