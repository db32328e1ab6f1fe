import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
} from '../../src/native.ts';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  pairUp,
  transferPages,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { RawPeer } from './raw-peer.ts';

test('a peer that stops reading ties up at most one window of buffers, and does not block other links', async () => {
  const windowBytes = 4 * MIB;
  const stuck = await pairUp({ streams: 0, windowBytes, chunkBytes: 256 * 1024 });
  const busy = await pairUp({ streams: 2 });
  try {
    const peer = new RawPeer(stuck.port);
    await peer.join();
    await until(() => stuck.target.counters().streams === 1);
    // The listening side sends, and nobody ever reads.
    const region = createRegion({ name: 'unread', sizeBytes: 64 * MIB });
    fillRegionWithTestPages(region, 3, 0);
    const pages = createPageSet(region.sizeBytes / 4096);
    pages.addAll();
    const events: string[] = [];
    const sender = stuck.target.sendPages({ transferId: 7, epoch: 1, region }, ({ type }) => {
      events.push(type);
    });
    sender.send(pages);
    await until(() => stuck.target.counters().chunksSent > 0);
    for (let transfer = 0; transfer < 4; transfer++) {
      assertEqualMemory(await transferPages(busy, 16 * MIB, undefined, 60 + transfer));
    }
    const { stagingBytes, chunksSent } = stuck.target.counters();
    assert.ok(stagingBytes <= windowBytes + MIB, `${stagingBytes} bytes are staged`);
    assert.ok(chunksSent <= windowBytes / (256 * 1024));
    assert.deepEqual(events, []);
    // Once the stalled peer is gone, the chunks that it never read go to the next stream.
    peer.close();
    await until(() => stuck.target.counters().streams === 0);
    const received = createRegion({ name: 'read', sizeBytes: region.sizeBytes });
    stuck.source.receivePages({ transferId: 7, epoch: 1, region: received }, () => {});
    await dialJoined(stuck.dialling, stuck.source, stuck.port);
    await until(() => events.length > 0);
    assert.deepEqual(events, ['batchAcked']);
    assert.ok(stuck.target.counters().chunksReinjected > 0);
    const count = region.sizeBytes / 4096;
    assert.ok(Buffer.from(digestPages(received, 0, count)).equals(digestPages(region, 0, count)));
  } finally {
    busy.close();
    stuck.close();
  }
});

/** The writer runs in a worker thread, so that it keeps writing while the main thread is busy. */
const WRITER = `
  const { createServer } = require('node:net');
  const { parentPort, workerData } = require('node:worker_threads');
  const server = createServer((socket) => socket.write(Buffer.alloc(workerData.bytes, 7)));
  server.listen(workerData.path, () => parentPort.postMessage('listening'));
`;

test("return data from a tunnel's local socket is buffered only up to a limit while the event loop is blocked", async () => {
  const pair = await pairUp({ streams: 1 });
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-return-'));
  const connectPath = join(directory, 'target');
  const bytes = 32 * MIB;
  const writer = new Worker(WRITER, { eval: true, workerData: { path: connectPath, bytes } });
  try {
    await once(writer, 'message');
    let returnedBytes = 0;
    let batchBytes = 0;
    let largestBatchBytes = 0;
    const options = { transferId: 5, epoch: 2, connectPath, windowBytes: MIB };
    pair.target.receiveBytes(options, (event) => {
      if (event.type !== 'return') return;
      returnedBytes += event.bytes.length;
      // A batch is delivered synchronously, and all data that queued up arrives as one batch.
      if (batchBytes === 0) {
        queueMicrotask(() => {
          batchBytes = 0;
        });
      }
      batchBytes += event.bytes.length;
      largestBatchBytes = Math.max(largestBatchBytes, batchBytes);
    });
    while (returnedBytes < bytes) {
      // Block the event loop. The engine's thread could read a lot meanwhile, but must not.
      const endMs = performance.now() + (returnedBytes < MIB ? 50 : 0);
      while (performance.now() < endMs);
      await new Promise((resolve) => setImmediate(resolve));
    }
    assert.equal(returnedBytes, bytes);
    assert.ok(largestBatchBytes <= 512 * 1024, `${largestBatchBytes} bytes waited at one time`);
  } finally {
    await writer.terminate();
    pair.close();
    rmSync(directory, { recursive: true });
  }
});
