/**
 * Sends pages with compression and deltas over real sockets. They must arrive intact, in fewer
 * bytes.
 */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import {
  createPageSet,
  createRegion,
  digestPages,
  joinRegions,
  type NativeRegion,
} from '../../src/native.ts';
import type {
  CodecPolicy,
  PageReceiver,
  PageSendCounters,
  PageSendOptions,
} from '../../src/ports/transport.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { until } from '../util/until.ts';
import {
  assertEqualMemory,
  DIGEST_KEY,
  MIB,
  type Pair,
  pairUp,
  transferPages,
} from './bulk-pair.ts';

const POLICIES: readonly CodecPolicy[] = [
  { kind: 'fixed', codec: 'lz4', level: 1 },
  { kind: 'fixed', codec: 'zstd', level: 1 },
  { kind: 'fixed', codec: 'zstd', level: 9 },
  { kind: 'adaptive' },
  { kind: 'fixed', codec: 'chain', level: 1 },
];

test('random and zero pages arrive bit-exact under every codec policy, with at most 3% overhead', async () => {
  for (const policy of POLICIES) {
    const pair = await pairUp({ streams: 3 });
    try {
      pair.source.setCodecPolicy(policy);
      const transferResult = await transferPages(pair, 16 * MIB);
      assertEqualMemory(transferResult);
      const { zeroPages, rawPages, compressedPages, pendingPages, wireBytes } =
        transferResult.counters;
      assert.deepEqual([zeroPages, rawPages, compressedPages, pendingPages], [1024, 3072, 0, 0]);
      assert.ok(wireBytes < 12 * MIB * 1.03, `${wireBytes} bytes`);
    } finally {
      pair.close();
    }
  }
});

test('only the changed small pages of a huge page are resent', async (t) => {
  const world = await World.start({ kind: 'raw' }, { isCoarse: true });
  t.after(() => world.close());
  world.write(0, randomBytes(8 * MIB));
  const first = await world.send();
  world.write(700 * PAGE_BYTES + 5, randomBytes(8));
  const second = await world.send();
  assert.ok(second.wireBytes - first.wireBytes < MIB / 4, JSON.stringify(second));
  assert.equal(second.pendingPages, 0);
});

test('changing any one bit in a small page of a huge page causes that page to be resent', async (t) => {
  const world = await World.start({ kind: 'raw' }, { isCoarse: true });
  t.after(() => world.close());
  const bytes = randomBytes(8 * MIB);
  world.write(0, bytes);
  await world.send();
  // Each page changes at an offset two bytes later than the previous page, which covers every word
  // position.
  for (let at = 0; at < bytes.length; at += PAGE_BYTES + 2) bytes[at] = (bytes[at] ?? 0) ^ 1;
  world.write(0, bytes);
  assert.ok((await world.send()).duplicatePages <= 1);
});

test('a small page of a huge page that reverts to its old content is resent, however the new content was sent', async (t) => {
  const world = await World.start({ kind: 'raw' }, { isCoarse: true });
  t.after(() => world.close());
  const old = randomBytes(8 * MIB);
  const steps: readonly (readonly [Uint8Array, CodecPolicy])[] = [
    [old, { kind: 'raw' }],
    [new Uint8Array(8 * MIB), { kind: 'raw' }],
    [old, { kind: 'raw' }],
    [textOf(8 * MIB), { kind: 'fixed', codec: 'lz4', level: 1 }],
    [old, { kind: 'raw' }],
  ];
  for (const [bytes, policy] of steps) {
    world.pair.source.setCodecPolicy(policy);
    world.write(0, bytes);
    assert.equal((await world.send()).duplicatePages, 0);
  }
});

test('text pages are sent in a fraction of their size, and are counted as compressed', async () => {
  for (const policy of POLICIES.slice(0, 3)) {
    const world = await World.start(policy);
    try {
      world.write(0, textOf(8 * MIB));
      const counters = await world.send();
      assert.equal(counters.compressedPages, 2048);
      assert.equal(counters.rawPages, 0);
      assert.ok(counters.wireBytes < 4 * MIB, `${JSON.stringify(policy)}: ${counters.wireBytes}`);
    } finally {
      world.close();
    }
  }
});

test('on a slow network an adaptive link compresses compressible pages, and stays within its memory limit', async () => {
  const world = await World.start({ kind: 'adaptive' });
  try {
    world.pair.source.setMaxBandwidth(8 * MIB);
    world.write(0, textOf(8 * MIB));
    const first = await world.send();
    // By now the link's speed has been measured.
    world.write(0, textOf(17 * MIB).subarray(9 * MIB));
    const second = await world.send();
    assert.equal(second.compressedPages - first.compressedPages, 2048, JSON.stringify(second));
    assert.ok(second.wireBytes - first.wireBytes < 4 * MIB, `${second.wireBytes}`);
    assert.ok(world.pair.source.counters().stagingBytes < 64 * MIB);
  } finally {
    world.close();
  }
});

test('a page that changed slightly after it was acknowledged is sent as a delta', async () => {
  const world = await World.start({ kind: 'adaptive' });
  try {
    world.write(0, randomBytes(8 * MIB));
    const first = await world.send();
    assert.equal(first.deltaPages, 0);
    for (let page = 0; page < 2048; page += 1) world.write(page * PAGE_BYTES + 8, randomBytes(16));
    const second = await world.send();
    assert.equal(second.deltaPages, 2048);
    // Each write touches two cells.
    const spent = second.wireBytes - first.wireBytes;
    assert.ok(spent < 2048 * 64, `${spent} bytes`);
    world.write(0, Buffer.alloc(4 * MIB));
    world.write(4 * MIB, randomBytes(4 * MIB));
    const third = await world.send();
    assert.equal(third.deltaPages, 2048);
    assert.equal(third.zeroPages, 1024);
    assert.equal(third.rawPages, 2048 + 1024);
    assert.equal(world.refusedPages(), 0);
  } finally {
    world.close();
  }
});

test('where hashes do not fit for every page, half go to the first pages and half to those that are sent again', async (t) => {
  const world = await World.start({ kind: 'adaptive' }, { hashedPagesMax: 512 });
  t.after(() => world.close());
  world.write(0, randomBytes(8 * MIB));
  let last = await world.send();
  for (const expected of [256, 512, 512]) {
    for (let page = 0; page < 2048; page += 1) world.write(page * PAGE_BYTES, randomBytes(8));
    const now = await world.send();
    assert.equal(now.deltaPages - last.deltaPages, expected);
    last = now;
  }
});

test('unchanged pages take a few bytes, and repair memory that differs', async (t) => {
  const world = await World.start({ kind: 'adaptive' }, { isCoarse: true });
  t.after(() => world.close());
  world.write(0, randomBytes(8 * MIB));
  const first = await world.send();
  world.write(700 * PAGE_BYTES + 5, randomBytes(8));
  world.damage(900 * PAGE_BYTES);
  const second = await world.send();
  assert.deepEqual([second.duplicatePages, second.deltaPages, world.refusedPages()], [2047, 1, 1]);
  assert.ok(second.wireBytes - first.wireBytes < 2048 * 24, JSON.stringify(second));
});

test('a page that went as a copy of another is the base of a delta, and one that went as zeros is not', async (t) => {
  const world = await World.start({ kind: 'adaptive' });
  t.after(() => world.close());
  const page = randomBytes(PAGE_BYTES);
  world.write(0, Buffer.concat([page, page]));
  await world.send();
  world.write(PAGE_BYTES, Buffer.concat([Buffer.alloc(PAGE_BYTES), page]));
  assert.equal((await world.send(1, 2)).duplicatePages, 1);
  world.write(PAGE_BYTES, page);
  for (const at of [1, 2]) world.write(at * PAGE_BYTES + 99, randomBytes(8));
  assert.deepEqual([(await world.send(1, 2)).deltaPages, world.refusedPages()], [1, 0]);
});

test('a page that the peer has at another page number is copied there, unless the original has changed', async (t) => {
  // Duplicates are found far beyond the pages that have hashes for deltas.
  const world = await World.start({ kind: 'adaptive' }, { hashedPagesMax: 16 });
  t.after(() => world.close());
  const bytes = randomBytes(2 * MIB);
  world.write(0, bytes);
  await world.send();
  world.write(MIB, randomBytes(MIB));
  await world.send(256, 256);
  world.write(4 * MIB, bytes);
  const { duplicatePages } = await world.send(1024, 512);
  // The table may lose an entry.
  assert.ok(duplicatePages > 200 && duplicatePages <= 256, `${duplicatePages} pages`);
  // Each of the 256 changed pages passes for unchanged with a chance of 2^-15, and is then refused.
  assert.ok(world.refusedPages() <= 3, `${world.refusedPages()} pages were refused`);
});

test('a delta whose base the receiver no longer has is rejected, and the page is resent in full', async () => {
  const world = await World.start({ kind: 'adaptive' });
  try {
    world.write(0, randomBytes(8 * MIB));
    const first = await world.send();
    // Corrupt the receiver's pages, which nothing else is supposed to write to.
    for (let page = 0; page < 2048; page += 2) world.damage(page * PAGE_BYTES + 100);
    for (let page = 0; page < 2048; page += 1) world.write(page * PAGE_BYTES + 8, randomBytes(16));
    const second = await world.send();
    assert.equal(second.deltaPages, 2048);
    assert.equal(world.refusedPages(), 1024);
    assert.equal(second.rawPages - first.rawPages, 1024);
    assert.equal(second.pendingPages, 0);
  } finally {
    world.close();
  }
});

test('memory arrives intact although policies change between and during batches and streams fail', async () => {
  const world = await World.start({ kind: 'adaptive' }, { streams: 4 });
  try {
    world.write(0, textOf(4 * MIB));
    world.write(4 * MIB, randomBytes(2 * MIB));
    for (let round = 0; round < 12; round += 1) {
      for (let i = 0; i < 200; i += 1) {
        world.write((i * 7919 * (round + 1)) % (8 * MIB - 64), randomBytes(1 + (i % 64)));
      }
      const sent = world.send();
      world.pair.source.setCodecPolicy(
        round % 3 === 0 ? { kind: 'raw' } : (POLICIES[round % POLICIES.length] as CodecPolicy),
      );
      if (round % 4 === 1) world.pair.streams[round % 3]?.close();
      await sent;
    }
    assert.equal(world.refusedPages(), 0);
  } finally {
    world.close();
  }
});

test('a slow link chains its chunks', async (t) => {
  const world = await World.start({ kind: 'adaptive', wireBytesPerSec: 1e6 });
  t.after(() => world.close());
  world.pair.source.setMaxBandwidth(16 * MIB);
  const text = Buffer.from(randomBytes(MIB).toString('hex'));
  const sent = [];
  for (let round = 0; round < 5; round += 1) {
    // Shifted, so that no page is a copy of another.
    for (let i = 0; i < 4; i += 1) world.write(2 * i * MIB, text.subarray(1 + 4 * round + i));
    sent.push((await world.send()).wireBytes);
  }
  const lastBytes = (sent[4] ?? 0) - (sent[3] ?? 0);
  assert.ok(lastBytes < 3.5 * MIB, `${lastBytes} bytes`);
});

test('chained chunks arrive intact over streams that overtake each other and fail', async (t) => {
  const world = await World.start({ kind: 'fixed', codec: 'chain', level: 1 }, { streams: 6 });
  t.after(() => world.close());
  world.pair.source.setMaxBandwidth(32 * MIB);
  const text = textOf(14 * MIB);
  for (let round = 0; round < 6; round += 1) {
    world.write(0, text.subarray(round * MIB, (round + 8) * MIB));
    const sent = world.send();
    await until(() => world.pair.source.counters().chunksSent > 8 * round + 2);
    world.pair.streams[round - 1]?.close();
    await sent;
  }
  assert.equal(world.refusedPages(), 0);
});

test("a transfer with profile v1 uses one stream, whole pages and zstd, regardless of the link's settings", async () => {
  const world = await World.start({ kind: 'adaptive' }, { streams: 3, profile: 'v1' });
  try {
    world.write(0, textOf(8 * MIB));
    await world.send();
    world.write(5000, randomBytes(8));
    const counters = await world.send();
    assert.deepEqual([counters.compressedPages, counters.deltaPages], [4096, 0]);
    const carried = world.pair.source.lanes().lanes.map(({ ackedBytes }) => ackedBytes > 0);
    assert.deepEqual(carried.sort(), [false, false, true]);
  } finally {
    world.close();
  }
});

function textOf(bytes: number): Buffer {
  const lines: string[] = [];
  for (let length = 0, i = 0; length < bytes; i += 1) {
    const line = `${i} the quick brown fox ${(i * 2654435761) % 1_000_003} jumps over ${i % 97} lazy dogs\n`;
    lines.push(line);
    length += line.length;
  }
  return Buffer.from(lines.join('')).subarray(0, bytes);
}

interface WorldOptions extends Pick<PageSendOptions, 'profile' | 'hashedPagesMax'> {
  readonly streams?: number;
  readonly isCoarse?: boolean;
}

/** One transfer of 8 MiB whose every batch is compared page by page, in memory and in digests. */
class World {
  readonly pair: Pair;
  readonly #from: NativeRegion = createRegion({ name: 'a', sizeBytes: 8 * MIB });
  readonly #to: NativeRegion = createRegion({ name: 'b', sizeBytes: 8 * MIB });
  readonly #receiver: PageReceiver;
  readonly #send: (pages: ReturnType<typeof createPageSet>) => Promise<PageSendCounters>;

  static async start(policy: CodecPolicy, options: WorldOptions = {}): Promise<World> {
    const pair = await pairUp({ streams: options.streams ?? 2, chunkBytes: MIB });
    return new World(pair, policy, options);
  }

  private constructor(pair: Pair, policy: CodecPolicy, options: WorldOptions) {
    this.pair = pair;
    pair.source.setCodecPolicy(policy);
    const name = { transferId: 9, epoch: 1, digestKey: DIGEST_KEY };
    let settle = { done: (_: PageSendCounters) => {}, fail: (_: Error) => {} };
    this.#receiver = pair.target.receivePages({ ...name, region: this.#to }, ({ error }) =>
      settle.fail(error),
    );
    const region = joinRegions([this.#from], { tracksPerHugePage: options.isCoarse ?? false });
    const sender = pair.source.sendPages({ ...name, ...options, region }, (event) => {
      if (event.type === 'failed') settle.fail(event.error);
      else settle.done(event.counters);
    });
    this.#send = (pages) =>
      new Promise((done, fail) => {
        settle = { done, fail };
        sender.send(pages);
      });
  }

  write(offset: number, bytes: Uint8Array): void {
    assert.equal(writeSync(this.#from.fd, bytes, 0, bytes.length, offset), bytes.length);
  }

  damage(offset: number): void {
    writeSync(this.#to.fd, randomBytes(8), 0, 8, offset);
  }

  async send(first = 0, count = 2048): Promise<PageSendCounters> {
    const pages = createPageSet(2048);
    for (let page = first; page < first + count; page += 1) pages.add(page);
    const counters = await this.#send(pages);
    const expected = Buffer.from(digestPages(this.#from, 0, 2048));
    assert.ok(expected.equals(digestPages(this.#to, 0, 2048)), 'memory differs');
    const keyed = Buffer.from(digestPages(this.#from, 0, 2048, DIGEST_KEY));
    assert.ok(keyed.equals(expandDigests(this.#receiver.digestTable()(0, 2048))), 'digests differ');
    return counters;
  }

  refusedPages(): number {
    return this.#receiver.counters().refusedPages;
  }

  close(): void {
    this.pair.close();
  }
}

test('duplicate pages of a VM are sent once, as long as the first copy is unchanged', async () => {
  const world = await World.start({ kind: 'adaptive' });
  try {
    const page = randomBytes(PAGE_BYTES);
    world.write(0, page);
    const first = await world.send();
    assert.equal(first.duplicatePages, 0);
    world.write(PAGE_BYTES, Buffer.alloc(1024 * PAGE_BYTES, page));
    const second = await world.send(1, 1024);
    assert.equal(second.duplicatePages, 1024);
    assert.equal(second.rawPages - first.rawPages, 0);
    const spent = second.wireBytes - first.wireBytes;
    assert.ok(spent < 32 * 1024, `${spent} bytes for 4 MiB`);
  } finally {
    world.close();
  }
});
