/** Zero-copy RDMA: the NIC writes pages straight from one host's region into the other's. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { fstatSync, readFileSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { allThreadsStopped, readStartTicks } from '../../src/hypervisors/process/control.ts';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
} from '../../src/native.ts';
import { createNativeBulkTransport } from '../../src/transports/native-bulk.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { dialJoined, MIB, someKeys } from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { NO_RDMA, RDMA_ADDRESS, TIMEOUT_MS, withMemlock } from './device.ts';
import { step, stepUntil } from './steps.ts';
import { granted, ZeroCopyTransfer, zeroCopyPair } from './zero-copy-transfer.ts';

const host = RDMA_ADDRESS ?? '';
const PEER = fileURLToPath(new URL('./peer-end.js', import.meta.url));
const timeout = 120_000;

const range = (first: number, count: number): number[] =>
  Array.from({ length: count }, (_, index) => first + index);

function pinnedBytes(): number {
  return Number(/^VmPin:\s+(\d+) kB/m.exec(readFileSync('/proc/self/status', 'utf8'))?.[1]) * 1024;
}

test('random and zero pages arrive bit-exact by zero-copy RDMA, with no byte copied', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair();
  try {
    const sizeBytes = 16 * MIB;
    const transfer = ZeroCopyTransfer.open(pair, sizeBytes);
    await granted(pair);
    const counters = await transfer.send();
    transfer.assertEqual();
    const [source, target] = [pair.source.counters().rdma, pair.target.counters().rdma];
    console.log(`direct: ${JSON.stringify(source)}`);
    assert.equal(source.regionCopiedBytes, 0);
    assert.equal(target.regionCopiedBytes, 0);
    assert.equal(target.directLandedBytes, (sizeBytes * 3) / 4);
    assert.equal(source.directBytes, (sizeBytes * 3) / 4);
    assert.equal(target.directRefusedPages, 0);
    assert.equal(counters.rawPages, ((sizeBytes / PAGE_BYTES) * 3) / 4);
    assert.equal(counters.zeroPages, sizeBytes / PAGE_BYTES / 4);
    // Every fourth page is zero, so each write covers three pages. One write in eight is signalled,
    // and so is every chunk's doorbell.
    const runs = sizeBytes / PAGE_BYTES / 4;
    assert.equal(source.directRequests, runs);
    assert.ok(source.completions <= (runs + source.workRequests) / 8 + source.directChunks * 2);
    assert.equal(source.directFallback + source.fallback, '');
    transfer.close();
  } finally {
    pair.close();
  }
});

test('encrypted chunks go through the ring buffer instead of zero-copy', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair({ keys: someKeys() });
  try {
    const transfer = ZeroCopyTransfer.open(pair, 4 * MIB);
    await transfer.send();
    transfer.assertEqual();
    const { directChunks, directStreams } = pair.source.counters().rdma;
    assert.equal(directChunks + directStreams, 0);
    transfer.close();
  } finally {
    pair.close();
  }
});

test('a region larger than the pinned-memory limit is sent zero-copy, and its holes stay unallocated', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair();
  try {
    const transfer = ZeroCopyTransfer.open(pair, 2304 * MIB, false);
    await granted(pair);
    // A chunk has up to 64 pages, so the first gap would be in the middle of one.
    const lastRun = transfer.from.sizeBytes / PAGE_BYTES - 320;
    const runs = [range(0, 96), range(150, 96), range(lastRun, 320)].flat();
    const scattered = range(0, 50).map((index) => 10_000 + 2 * index);
    const [zeros, amidZeros] = [range(20_000, 64), [20_000, 20_063]];
    const data = [...runs, ...scattered, ...amidZeros];
    for (const page of data) writeSync(transfer.from.fd, `page ${page}`, page * PAGE_BYTES);
    for (const pages of [runs, scattered, zeros]) await transfer.send(pages);
    const { directLandedBytes, directFallback } = pair.target.counters().rdma;
    assert.equal(directLandedBytes, runs.length * PAGE_BYTES);
    assert.equal(directFallback + pair.source.counters().rdma.directFallback, '');
    for (const { fd } of [transfer.from, transfer.to]) {
      const allocatedPages = (fstatSync(fd).blocks * 512) / PAGE_BYTES;
      assert.ok(allocatedPages <= data.length + zeros.length, `${allocatedPages} pages`);
    }
    for (const page of data) {
      assert.deepEqual(digestPages(transfer.to, page, 1), digestPages(transfer.from, page, 1));
    }
    transfer.close();
  } finally {
    pair.close();
  }
});

test('no memory stays pinned once its chunks have arrived', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair({ windowBytes: MIB });
  try {
    const transfer = ZeroCopyTransfer.open(pair, 16 * MIB);
    await granted(pair);
    const before = pinnedBytes();
    await transfer.send();
    assert.equal(pair.target.counters().rdma.directLandedBytes, 12 * MIB);
    // The buffers of the chunks' frames stay registered.
    assert.ok(pinnedBytes() - before < 4 * MIB, `${pinnedBytes() - before} more bytes are pinned`);
    transfer.close();
  } finally {
    pair.close();
  }
});

test('memory that the destination cannot pin goes through the ring buffer, and the source reports why', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const sizeBytes = 16 * MIB;
  // Enough for one ring of 4 MiB and its queues, but not for a window of 4 MiB.
  const limited = [...withMemlock(6 * MIB), process.execPath, PEER, host, `${sizeBytes}`, 'direct'];
  const peer = spawn(limited[0] ?? '', limited.slice(1), { stdio: ['pipe', 'pipe', 'inherit'] });
  const transport = createNativeBulkTransport();
  try {
    const port = Number(((await once(peer.stdout, 'data')) as [Buffer])[0]);
    const link = transport.openLink({ peer: 'b', windowBytes: 2 ** 24, chunkBytes: 4 * MIB });
    link.setRdma('require', '', true);
    await dialJoined(transport, link, port, host);
    await until(() => link.counters().rdma.directStreams === 1);
    const region = createRegion({ name: 'from', sizeBytes });
    fillRegionWithTestPages(region, 1, 0);
    const pages = createPageSet(sizeBytes / PAGE_BYTES);
    pages.addAll();
    await new Promise((resolve, reject) => {
      link
        .sendPages({ transferId: 42, epoch: 1, isZeroCopy: true, region }, (event) =>
          event.type === 'failed' ? reject(event.error) : resolve(event),
        )
        .send(pages);
    });
    const { rdma, chunksReinjected } = link.counters();
    assert.match(rdma.directFallback, /^the peer says: cannot register 4096 KiB.*RLIMIT_MEMLOCK/);
    assert.deepEqual([rdma.directBytes, rdma.streams, chunksReinjected], [0, 1, 0]);
    peer.stdin.write('?');
    const output = String(((await once(peer.stdout, 'data')) as [Buffer])[0]).trim();
    const digests = digestPages(region, 0, sizeBytes / PAGE_BYTES);
    assert.equal(output, createHash('sha256').update(digests).digest('hex'));
  } finally {
    peer.kill('SIGKILL');
    transport.close();
  }
});

test('after the receiver revokes access the NIC writes nothing, and later pages arrive without zero-copy', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair();
  try {
    const transfer = ZeroCopyTransfer.open(pair, 4 * MIB);
    await granted(pair);
    await transfer.send();
    const { directChunks } = pair.source.counters().rdma;
    assert.ok(directChunks > 0);
    assert.equal(transfer.receiver.revoke(), true);
    await until(() => pair.source.counters().rdma.directStreams === 0);
    fillRegionWithTestPages(transfer.from, 3, 4);
    await transfer.send();
    transfer.assertEqual();
    assert.equal(pair.source.counters().rdma.directChunks, directChunks);
    assert.equal(pair.target.counters().rdma.regionCopiedBytes, 3 * MIB);
    transfer.close();
  } finally {
    pair.close();
  }
});

test('pages that are torn by a write during a zero-copy transfer are rejected and resent', {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair();
  try {
    const transfer = ZeroCopyTransfer.open(pair, 8 * MIB);
    await granted(pair);
    // A page tears only if the scheduler runs the writer between the page's digest and the NIC's
    // read.
    const endMs = performance.now() + TIMEOUT_MS;
    let seed = 10;
    while (pair.target.counters().rdma.directRefusedPages === 0) {
      assert.ok(performance.now() < endMs, 'no page was refused');
      let isAcked = false;
      const acked = transfer.send().then(() => {
        isAcked = true;
      });
      for (; !isAcked; seed += 1) {
        fillRegionWithTestPages(transfer.from, seed, 4);
        await new Promise(setImmediate);
      }
      await acked;
    }
    await transfer.send();
    transfer.assertEqual();
    transfer.close();
  } finally {
    pair.close();
  }
});

test("a lost queue pair's chunks are resent on another stream once the peer confirms that its end is closed", {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const pair = await zeroCopyPair({ streams: 3, chunkBytes: 65_536 });
  try {
    const transfer = ZeroCopyTransfer.open(pair, 16 * MIB);
    await granted(pair);
    pair.source.setMaxBandwidth(8 * MIB);
    const sent = transfer.send();
    // Close one stream at the source and one at the target, because either side may notice first.
    for (const [index, end] of [pair.streams[0], pair.accepted[1]].entries()) {
      await until(
        () => pair.source.counters().rdma.directChunks > 8 * (index + 1),
        'the transfer is under way',
        { everyMs: 1 },
      );
      end?.close();
    }
    pair.source.setMaxBandwidth(0);
    await sent;
    transfer.assertEqual();
    const { pathsHeld, pathsGone } = pair.source.counters().rdma;
    console.log(`lost: ${JSON.stringify(pair.source.counters().rdma)}`);
    assert.ok(pathsGone <= pathsHeld && pathsHeld <= 2);
    transfer.close();
  } finally {
    pair.close();
  }
});

test("a lost queue pair's chunks are not resent while the destination is stopped, as its NIC may still write", {
  timeout,
  skip: NO_RDMA,
}, async () => {
  const sizeBytes = 32 * MIB;
  const peer = spawn(process.execPath, [PEER, host, String(sizeBytes), 'direct'], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  // One thread serves both streams, so the scheduler cannot leave the first stream without a chunk.
  const transport = createNativeBulkTransport({ threads: 1 });
  try {
    const port = Number(((await once(peer.stdout, 'data')) as [Buffer])[0]);
    const link = transport.openLink({ peer: 'b', windowBytes: 2 ** 24, chunkBytes: 2 ** 18 });
    link.setRdma('require', '', true);
    const first = await dialJoined(transport, link, port, host);
    await dialJoined(transport, link, port, host);
    const from = createRegion({ name: 'from', sizeBytes });
    fillRegionWithTestPages(from, 1, 4);
    await until(() => link.counters().rdma.directStreams === 2);
    const pages = createPageSet(sizeBytes / PAGE_BYTES);
    pages.addAll();
    const sent = new Promise((resolve, reject) => {
      const name = { transferId: 42, epoch: 1, isZeroCopy: true };
      const sender = link.sendPages({ ...name, region: from }, (event) => {
        if (event.type === 'failed') reject(event.error);
        else resolve(sender);
      });
      step(link);
      sender.send(pages);
    });
    await stepUntil(link, () => link.counters().rdma.directChunks > 4);
    peer.kill('SIGSTOP');
    const { pid = 0 } = peer;
    const identity = { pid, startTicks: readStartTicks(pid) ?? 0 };
    await until(() => allThreadsStopped(identity));
    // These chunks stay unacknowledged. The window has room for about thirty.
    const { directChunks } = link.counters().rdma;
    await stepUntil(link, () => link.counters().rdma.directChunks > directChunks + 8);
    first.close();
    link.setMaxBandwidth(0);
    await sleep(2000);
    const stopped = link.counters();
    assert.equal(stopped.rdma.pathsHeld, 1);
    assert.equal(stopped.rdma.pathsGone, 0);
    assert.equal(stopped.chunksReinjected, 0);
    peer.kill('SIGCONT');
    await sent;
    // Chunks that arrived before the queue pair was closed are acknowledged, and the rest are
    // resent as copies. If all were acknowledged, the path is dropped without waiting for the
    // peer's answer.
    const { rdma, chunksReinjected } = link.counters();
    assert.ok(rdma.pathsGone === 1 || chunksReinjected === 0, 'a copy went before the answer');
    peer.stdin.write('?');
    const output = String(((await once(peer.stdout, 'data')) as [Buffer])[0]).trim();
    const digests = digestPages(from, 0, sizeBytes / PAGE_BYTES);
    assert.equal(output, createHash('sha256').update(digests).digest('hex'));
  } finally {
    peer.kill('SIGKILL');
    transport.close();
  }
});
