import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import type { BulkKeys } from '../../src/ports/transport.ts';
import {
  assertEqualMemory,
  dialJoined,
  MIB,
  type Pair,
  pairUp,
  someKeys,
  transferPages,
  turned,
} from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { framesIn, type WireFrame } from './encrypted-frames.ts';
import { FRAME_TYPE, HEADER_BYTES } from './frames.ts';
import { type TcpProxy, tcpProxy } from './tcp-proxy.ts';

interface Recorded extends TcpProxy {
  /** All bytes that the dialling side has sent so far. */
  wire(): Buffer;
}

/** A recording proxy that drops everything after `passBytes`, like a network that was cut. */
async function recorded(port: number, passBytes = Number.POSITIVE_INFINITY): Promise<Recorded> {
  const pieces: Buffer[] = [];
  const proxy = await tcpProxy(port, (bytes, offset) => {
    pieces.push(Buffer.from(bytes));
    return offset < passBytes;
  });
  return { ...proxy, wire: () => Buffer.concat(pieces) };
}

test('encrypted chunks arrive bit-exact over four streams, with 128- and 256-bit keys and across key rotation', async () => {
  // As with the defaults, a key covers more bytes than can be in flight.
  const wearsOut = { keys: someKeys({ bytesPerKey: 6 * MIB }), windowBytes: 2 * MIB };
  for (const options of [{ keys: someKeys() }, { keys: someKeys({ keyBits: 256 }) }, wearsOut]) {
    const pair = await pairUp({ streams: 4, ...options });
    try {
      assertEqualMemory(await transferPages(pair, 32 * MIB));
      // The reverse direction carries the first transfer's acknowledgements and this transfer's
      // chunks.
      assertEqualMemory(
        await transferPages({ source: pair.target, target: pair.source }, 8 * MIB, () => {}, 43),
      );
      const { framesForged, framesReplayed, chunksCorrupt } = pair.target.counters();
      assert.deepEqual([framesForged, framesReplayed, chunksCorrupt], [0, 0, 0]);
      assert.deepEqual(pair.lost, []);
    } finally {
      pair.close();
    }
  }
});

/** Sends known text in a byte stream, so that the test can search for it on the wire. */
async function carry(pair: Pair, text: Buffer): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-sealed-'));
  const name = { transferId: 5, epoch: 2 };
  const windowBytes = MIB;
  const server = createServer((socket) => {
    socket.on('data', () => {});
    socket.on('end', () => socket.end());
  });
  try {
    const connectPath = join(directory, 'target');
    await new Promise<void>((resolve) => server.listen(connectPath, resolve));
    await new Promise<void>((resolve, reject) => {
      pair.target.receiveBytes({ ...name, connectPath, windowBytes }, (event) => {
        if (event.type === 'failed') reject(event.error);
      });
      const listenPath = join(directory, 'source');
      pair.source.sendBytes({ ...name, listenPath, windowBytes }, (event) => {
        if (event.type === 'drained') resolve();
        if (event.type === 'failed') reject(event.error);
      });
      connect(listenPath).end(text);
    });
  } finally {
    server.close();
    rmSync(directory, { recursive: true });
  }
}

const TEXT: Buffer = Buffer.from('every byte of this guest says so. '.repeat(1000));

/**
 * Records all that the dialling side sends: a byte stream, pages, and the acknowledgements of a
 * reverse transfer.
 */
async function overheard(keys: BulkKeys | null): Promise<Buffer> {
  const pair = await pairUp({ streams: 0, keys });
  const proxy = await recorded(pair.port);
  try {
    await dialJoined(pair.dialling, pair.source, proxy.port);
    await carry(pair, TEXT);
    assertEqualMemory(await transferPages(pair, MIB));
    assertEqualMemory(
      await transferPages({ source: pair.target, target: pair.source }, MIB, () => {}, 43),
    );
    return proxy.wire();
  } finally {
    proxy.close();
    pair.close();
  }
}

test('on an encrypted link, no page, tunnelled byte or acknowledgement appears in plaintext on the wire', async () => {
  const plain = await overheard(null);
  const page = framesIn(plain).find(({ type }) => type === FRAME_TYPE.chunkPages)?.bytes;
  const pageBytes = page?.subarray(HEADER_BYTES + 4096, HEADER_BYTES + 4096 + 64) ?? assert.fail();
  const carried = TEXT.subarray(0, 64);
  // As a control, the same search finds both on an unencrypted link.
  assert.ok(plain.indexOf(pageBytes) >= 0 && plain.indexOf(carried) >= 0);
  const wire = await overheard(someKeys());
  assert.equal(wire.indexOf(pageBytes), -1, 'a page can be read');
  assert.equal(wire.indexOf(carried), -1, 'a carried byte stream can be read');
  const [first, ...rest] = framesIn(wire);
  assert.equal(first?.type, FRAME_TYPE.join);
  for (const type of [FRAME_TYPE.chunkPages, FRAME_TYPE.chunkBytes, FRAME_TYPE.ack]) {
    assert.ok(
      rest.some((each) => each.type === type),
      `no frame of type ${type} came by`,
    );
  }
  assert.ok(
    rest.every(({ isEncrypted }) => isEncrypted),
    'a frame went out as it is',
  );
});

test('a chunk resent after its stream is lost has identical bytes, and no nonce is used for two different frames', async () => {
  const pair = await pairUp({ streams: 0, keys: someKeys() });
  const proxies = [await recorded(pair.port, MIB), await recorded(pair.port)];
  try {
    const [one, other] = proxies as [Recorded, Recorded];
    const doomed = await dialJoined(pair.dialling, pair.source, one.port);
    const transfer = transferPages(pair, 8 * MIB);
    await until(() => one.swallowedBytes() > MIB);
    doomed.close();
    await dialJoined(pair.dialling, pair.source, other.port);
    assertEqualMemory(await transfer);
    const chunks = [one, other].flatMap(({ wire }) => framesIn(wire()).filter(isChunk));
    const bySeq = new Map<number, WireFrame>();
    const byNonce = new Map<string, WireFrame>();
    let again = 0;
    for (const chunk of chunks) {
      const before = bySeq.get(chunk.seq);
      if (before !== undefined) {
        again += 1;
        assert.ok(before.bytes.equals(chunk.bytes), `chunk ${chunk.seq} changed`);
      }
      bySeq.set(chunk.seq, chunk);
      const namesake = byNonce.get(chunk.nonce);
      assert.ok(namesake === undefined || namesake.bytes.equals(chunk.bytes), 'a nonce twice');
      byNonce.set(chunk.nonce, chunk);
    }
    // The proxy does not record the bytes that it dropped, so most resent chunks appear only once.
    const { chunksReinjected } = pair.source.counters();
    assert.ok(chunksReinjected > 0 && chunksReinjected >= again, 'nothing was sent again');
    assert.equal(pair.source.counters().chunksReencrypted, 0);
    assert.deepEqual(
      pair.lost.filter(({ code }) => code !== 'ERR_DWCP_PEER_UNREACHABLE'),
      [],
    );
  } finally {
    for (const proxy of proxies) proxy.close();
    pair.close();
  }
});

function isChunk({ type }: WireFrame): boolean {
  return type === FRAME_TYPE.chunkPages || type === FRAME_TYPE.chunkBytes;
}

test('after rekeying during a transfer, unacknowledged chunks are encrypted again and all data arrives', async () => {
  const pair = await pairUp({ streams: 0, keys: someKeys() });
  const fresh = someKeys({
    sendSecret: new Uint8Array(32).fill(21),
    receiveSecret: new Uint8Array(32).fill(22),
  });
  const proxy = await recorded(pair.port, MIB);
  try {
    await dialJoined(pair.dialling, pair.source, proxy.port);
    const transfer = transferPages(pair, 8 * MIB);
    await until(() => proxy.swallowedBytes() > MIB);
    assert.ok(pair.source.setKeys(fresh));
    assert.ok(pair.target.setKeys(turned(fresh)));
    assert.deepEqual([pair.source.counters().streams, pair.target.counters().streams], [0, 0]);
    assert.ok(!pair.source.setKeys(null), 'an open transfer does not turn plain');
    await dialJoined(pair.dialling, pair.source, pair.port);
    assertEqualMemory(await transfer);
    const { chunksReinjected, chunksReencrypted } = pair.source.counters();
    assert.ok(
      chunksReencrypted > 0 && chunksReencrypted === chunksReinjected,
      `${chunksReencrypted}`,
    );
    const { framesForged, framesReplayed } = pair.target.counters();
    assert.deepEqual([framesForged, framesReplayed], [0, 0]);
  } finally {
    proxy.close();
    pair.close();
  }
});

test('closing a transfer while its chunk is still in a socket buffer does not corrupt the stream', async () => {
  const pair = await pairUp({ streams: 0, keys: someKeys() });
  const proxy = await recorded(pair.port);
  // The proxy runs on this thread, so the chunks stay in its socket for as long as this spins.
  const spinUntilSent = (bytes: number): void => {
    const deadlineMs = performance.now() + 30_000;
    while (pair.source.counters().wireBytesSent < bytes) assert.ok(performance.now() < deadlineMs);
  };
  try {
    await dialJoined(pair.dialling, pair.source, proxy.port);
    const chunkBytes = 256 * 1024;
    const region = pair.ground.region(chunkBytes, 1, 0);
    const pages = pair.ground.pageSet(chunkBytes / 4096);
    pages.addAll();
    const sender = pair.source.sendPages({ transferId: 7, epoch: 1, region }, () => {});
    sender.send(pages);
    spinUntilSent(chunkBytes);
    sender.close();
    // This transfer gets the same staging buffer.
    const transfer = transferPages(pair, MIB, () => spinUntilSent(chunkBytes + 1024));
    let isTransferred = false;
    void transfer.then(() => (isTransferred = true));
    await until(() => isTransferred || pair.lost.length > 0);
    assert.deepEqual(pair.lost, []);
    assertEqualMemory(await transfer);
  } finally {
    proxy.close();
    pair.close();
  }
});
