/**
 * The native source and target of QEMU's stream. The file is long because the target's tests use
 * the source's output as input.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import {
  createPageSet,
  createRegion,
  digestPages,
  giveQemu,
  type NativePageSet,
  type NativeRegion,
  openQemuSource,
  openQemuTarget,
  qemuRoundTrip,
} from '../../src/native.ts';

const REGION_BYTES = 64 * 2 ** 20;
const PAGES = REGION_BYTES / 4096;
const folder = mkdtempSync(join(tmpdir(), 'dwcp-relay-'));
after(() => rmSync(folder, { recursive: true, force: true }));
let paths = 0;

function path(): string {
  paths += 1;
  return join(folder, `s${paths}`);
}

function kept(name: string): Buffer {
  return gunzipSync(readFileSync(`test/native/qemu-streams/${name}.gz`));
}

function region(): NativeRegion {
  return createRegion({ name: 'test', sizeBytes: REGION_BYTES });
}

/** Accepts one connection, and resolves with all bytes received once the peer has closed it. */
async function sink(at: string): Promise<{ readonly bytes: Promise<Buffer>; close(): void }> {
  const server: Server = createServer({ allowHalfOpen: true });
  await new Promise<void>((resolve) => server.listen(at, resolve));
  const sockets: Socket[] = [];
  let isClosed = false;
  const bytes = new Promise<Buffer>((resolve) => {
    server.once('connection', (socket) => {
      sockets.push(socket);
      if (isClosed) socket.destroy();
      const pieces: Buffer[] = [];
      socket.on('error', () => {});
      socket.on('data', (piece: Buffer) => pieces.push(piece));
      socket.on('end', () => resolve(Buffer.concat(pieces)));
    });
  });
  const close = (): void => {
    isClosed = true;
    for (const socket of sockets) socket.destroy();
    server.close();
  };
  return { bytes, close };
}

interface Taken {
  readonly control: Buffer;
  readonly shadow: NativeRegion;
  readonly sentPages: number;
  readonly events: readonly string[];
}

/** Returns the source's output for a stream that QEMU writes to it. */
async function taken(stream: Uint8Array): Promise<Taken> {
  const [listenPath, controlPath] = [path(), path()];
  const control = await sink(controlPath);
  const shadow = region();
  const pages = createPageSet(PAGES);
  const events: string[] = [];
  let ended = (): void => {};
  const failed = new Promise<void>((resolve) => {
    ended = resolve;
  });
  const source = openQemuSource(
    { shadow, listenPath, controlPath, backlogBytes: 2 ** 20 },
    ({ type }) => {
      events.push(type);
      if (type === 'dirty' || type === 'ramEnded') source.takeDirty(pages);
      if (type === 'ramEnded') source.release(0);
      if (type === 'failed') ended();
    },
  );
  const qemu = connect(listenPath);
  qemu.on('error', () => {});
  qemu.end(stream);
  const bytes = await Promise.race([control.bytes, failed.then(() => Buffer.alloc(0))]);
  // The event is emitted before the last bytes are sent, and arrives in this event-loop turn or the
  // next.
  await new Promise(setImmediate);
  source.close();
  qemu.destroy();
  control.close();
  return { control: bytes, shadow, sentPages: pages.size(), events };
}

function pageSet(pages: Iterable<number> = []): NativePageSet {
  const set = createPageSet(PAGES);
  for (const page of pages) set.add(page);
  return set;
}

function everything(): readonly [NativePageSet, NativePageSet] {
  const pages = pageSet();
  pages.addAll();
  return [pages, pageSet()];
}

/** Returns what a destination QEMU is fed for a control stream, with these pages in staging. */
async function fed(
  control: Uint8Array,
  staging: NativeRegion,
  chooseLast = everything,
): Promise<Buffer> {
  const [listenPath, qemuPath] = [path(), path()];
  const qemu = await sink(qemuPath);
  let failed: (error: Error) => void = () => {};
  const failure = new Promise<never>((_, reject) => {
    failed = reject;
  });
  const target = openQemuTarget({ staging, listenPath, qemuPath, digestKey: null }, (event) => {
    if (event.type === 'failed') failed(new Error(event.message));
    if (event.type === 'ramEnded') target.feed(...chooseLast(), true);
  });
  const carried = connect(listenPath);
  carried.on('error', () => {});
  carried.end(control);
  try {
    return await Promise.race([qemu.bytes, failure]);
  } finally {
    target.close();
    carried.destroy();
    qemu.close();
  }
}

for (const name of ['q35-return-path.0', 'pc-virtio.0', 'q35-blocks.0']) {
  test(`pages of ${name} that travelled apart make the same machine`, async () => {
    const stream = kept(name);
    const first = await taken(stream);
    assert.ok(first.sentPages >= 48 && first.sentPages < 200, `${first.sentPages} pages travel`);
    assert.ok(first.control.length < stream.length);
    assert.equal(first.events.at(-1), 'written', 'its end is seen');
    assert.ok(!(await taken(stream.subarray(0, -1))).events.includes('written'));
    const rebuilt = await fed(first.control, first.shadow);
    const [before, now] = [stream, rebuilt].map((bytes) => qemuRoundTrip(bytes, 65_536, 'main'));
    assert.ok(before !== undefined && now !== undefined);
    assert.deepEqual([now.ramEnded, now.opaqueReason], [true, 'device state, which is not parsed']);
    assert.equal(now.opaqueBytes, before.opaqueBytes);
    assert.deepEqual(now.blocks, before.blocks);
    const ramPages = Object.values(now.blocks).reduce((sum, bytes) => sum + bytes / 4096, 0);
    assert.equal(now.pages + now.zeroPages, ramPages, 'every page once');
    const tail = (bytes: Uint8Array): Uint8Array => bytes.subarray(-before.opaqueBytes);
    assert.ok(Buffer.from(tail(rebuilt)).equals(tail(stream)), 'devices as they were');
    const second = await taken(rebuilt);
    const digests = [first, second].map(({ shadow }) => digestPages(shadow, 0, PAGES));
    assert.deepEqual(digests[0], digests[1]);
  });
}

test('a stream that is not understood passes through byte for byte', async () => {
  const stream = kept('q35-virtio-mem.0');
  const { control, events, sentPages } = await taken(stream);
  assert.ok(control.equals(stream));
  assert.deepEqual([events, sentPages], [['passThrough'], 0]);
  assert.ok((await fed(control, region())).equals(stream));
});

test('a stream that is cut before its first page passes through', async () => {
  const stream = kept('q35-blocks.0').subarray(0, 100);
  assert.ok((await taken(stream)).control.equals(stream));
});

test('a stream that breaks its format among the pages fails, and gives no devices away', async () => {
  const stream = kept('q35-blocks.0');
  // Corrupt the zero-page records. They have no free-form payload, so the damage must be detected.
  stream.fill(0xee, 20_000, 20_100);
  const { events } = await taken(stream);
  assert.equal(events.at(-1), 'failed');
});

test('a control stream that makes no sense is refused before QEMU gets anything of it', async () => {
  const frame = (type: number, ...bytes: number[]): number[] => [
    ...[type, 0, 0, bytes.length >> 8, bytes.length & 255],
    ...bytes,
  ];
  const hostile = [
    [9, 0, 0, 0, 0],
    frame(2, 1, 2, 3),
    frame(4),
    [1, 255, 255, 255, 255],
    frame(1, 0, 0, 0, 2, 0, 0, 0, 0),
    frame(1, 0, 0, 0, 2, 255, 255, 255, 255),
    // One block, larger than staging.
    frame(1, 0, 0, 0, 2, 0, 0, 0, 1, 1, 65, 0, 0, 0, 0x7f, 0, 0, 0, 0),
    // One block whose size is not a multiple of the page size.
    frame(1, 0, 0, 0, 2, 0, 0, 0, 1, 1, 65, 0, 0, 0, 0, 0, 0, 0x10, 1),
  ];
  const onePage = frame(1, 0, 0, 0, 2, 0, 0, 0, 1, 1, 65, 0, 0, 0, 0, 0, 0, 0x10, 0);
  const badEnds = [
    [...onePage, ...frame(4, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0)],
    [...onePage, ...frame(4, 0, 0, 0, 0, 0)],
  ];
  for (const bytes of [...hostile, ...badEnds]) {
    await assert.rejects(
      fed(Uint8Array.from(bytes), region()),
      /frame|layout|end of RAM/,
      `${bytes}`,
    );
  }
});

/**
 * Builds records for consecutive pages of the stream's first RAM block, to follow the stream's
 * header.
 */
function pageRecords(block: string, first: number, count: number): Buffer {
  const records: Buffer[] = [];
  for (let page = first; page < first + count; page += 1) {
    const [PAGE, CONTINUE] = [0x08n, 0x20n];
    const head = Buffer.alloc(8);
    head.writeBigUInt64BE((BigInt(page) * 4096n) | PAGE | (page === 0 ? 0n : CONTINUE));
    const name = page === 0 ? Buffer.from([block.length, ...Buffer.from(block)]) : Buffer.alloc(0);
    records.push(head, name, Buffer.alloc(4096, 1 + (page % 255)));
  }
  return Buffer.concat(records);
}

test('a source that told of a few pages tells again once they are enough', async () => {
  const stream = kept('q35-blocks.0');
  const { control: layout } = await taken(stream);
  // After the frame header come the RAM section id, the number of blocks, and the first block's
  // name.
  const part = Buffer.concat([Buffer.from([2]), layout.subarray(5, 9)]);
  const block = layout.subarray(14, 14 + (layout[13] ?? 0)).toString();
  const head = stream.subarray(0, stream.indexOf(part) + part.length);
  const [listenPath, controlPath] = [path(), path()];
  const control = await sink(controlPath);
  let dirtyTold = 0;
  let heard = (): void => {};
  const source = openQemuSource(
    { shadow: region(), listenPath, controlPath, backlogBytes: 2 ** 22 },
    ({ type }) => {
      if (type === 'dirty') dirtyTold += 1;
      heard();
    },
  );
  const told = async (times: number): Promise<void> => {
    while (dirtyTold < times) {
      await Promise.race([
        delay(60_000, undefined, { ref: false }).then(() =>
          assert.fail(`told ${dirtyTold} of ${times} times`),
        ),
        new Promise<void>((resolve) => {
          heard = resolve;
        }),
      ]);
    }
  };
  const qemu = connect(listenPath);
  qemu.on('error', () => {});
  try {
    qemu.write(Buffer.concat([head, pageRecords(block, 0, 16)]));
    await told(1);
    qemu.write(pageRecords(block, 16, 300));
    await told(2);
    assert.ok((source.counters()?.dirtyPages ?? 0) >= 256);
  } finally {
    source.close();
    qemu.destroy();
    control.close();
  }
});

test('a source that is closed while QEMU writes lets go of it', async () => {
  const [listenPath, controlPath] = [path(), path()];
  const control = await sink(controlPath);
  const source = openQemuSource(
    { shadow: region(), listenPath, controlPath, backlogBytes: 4096 },
    () => {},
  );
  const qemu = connect(listenPath);
  const closed = new Promise<void>((resolve) => qemu.on('close', () => resolve()));
  qemu.on('error', () => {});
  qemu.write(kept('q35-blocks.0'));
  await once(qemu, 'connect');
  source.close();
  await closed;
  assert.equal(source.counters(), null);
  control.close();
});

/** The CPU share of all this process's threads while it is idle, to detect a spinning thread. */
async function busyShare(): Promise<number> {
  const shares: number[] = [];
  while (shares.length < 5) {
    const [before, fromMs] = [process.cpuUsage(), performance.now()];
    await delay(100);
    const { user, system } = process.cpuUsage(before);
    shares.push((user + system) / 1000 / (performance.now() - fromMs));
  }
  // A garbage collection shows in some samples, and a spinning thread in all.
  return Math.min(...shares);
}

test('a target that failed with pages in its queue rests until it is closed', async () => {
  const [listenPath, qemuPath] = [path(), path()];
  const server = createServer();
  await new Promise<void>((resolve) => server.listen(qemuPath, resolve));
  const connected = once(server, 'connection') as Promise<[Socket]>;
  let failed = (): void => {};
  const failure = new Promise<void>((resolve) => {
    failed = resolve;
  });
  const target = openQemuTarget(
    { staging: region(), listenPath, qemuPath, digestKey: null },
    ({ type }) => {
      if (type === 'pages') {
        target.feed(...everything(), false);
        source.write(Uint8Array.of(9, 0, 0, 0, 0));
      }
      if (type === 'failed') failed();
    },
  );
  const [qemu] = await connected;
  qemu.on('error', () => {}).pause();
  const source = connect(listenPath);
  source.on('error', () => {});
  // One block of 16 MiB.
  source.write(
    Uint8Array.of(1, 0, 0, 0, 18, 0, 0, 0, 2, 0, 0, 0, 1, 1, 65, 0, 0, 0, 0, 1, 0, 0, 0),
  );
  await failure;
  qemu.resume();
  const share = await busyShare();
  target.close();
  for (const socket of [source, qemu]) socket.destroy();
  server.close();
  assert.ok(share < 0.05, `${share} of a core`);
});

test('a source whose QEMU died with words left for it rests until it is closed', async () => {
  const [listenPath, controlPath] = [path(), path()];
  const server = createServer({ allowHalfOpen: true });
  await new Promise<void>((resolve) => server.listen(controlPath, resolve));
  const connected = once(server, 'connection') as Promise<[Socket]>;
  const source = openQemuSource(
    { shadow: region(), listenPath, controlPath, backlogBytes: 2 ** 20 },
    () => {},
  );
  const [control] = await connected;
  control.on('error', () => {});
  const qemu = connect(listenPath);
  qemu.on('error', () => {}).pause();
  await once(qemu, 'connect');
  // More than the socket buffer holds.
  control.write(new Uint8Array(2 ** 20));
  await delay(100);
  qemu.destroy();
  const share = await busyShare();
  source.close();
  control.destroy();
  server.close();
  assert.ok(share < 0.05, `${share} of a core`);
});

/** Reads the end-of-RAM marker from a control stream. */
function ramEndedAt(control: Buffer): number {
  let at = 0;
  while (control[at] !== 4) at += 5 + control.readUInt32BE(at + 1);
  return at;
}

for (const when of ['before RAM has ended', 'when RAM has ended'] as const) {
  test(`a waiting QEMU that went away is replaced ${when}, and the second gets all that the first did`, async () => {
    const { control, shadow } = await taken(kept('q35-return-path.0'));
    const undisturbed = await fed(control, shadow);
    const [listenPath, firstPath, secondPath] = [path(), path(), path()];
    const [first, second] = [await sink(firstPath), await sink(secondPath)];
    const cut = ramEndedAt(control);
    const events: string[] = [];
    const isEarly = when === 'before RAM has ended';
    const replace = (): void => giveQemu(target, secondPath);
    const end = (): void => void carried.end(control.subarray(cut));
    const target = openQemuTarget(
      { staging: shadow, listenPath, qemuPath: firstPath, digestKey: null },
      ({ type }) => {
        events.push(type);
        if (type === 'pages') target.feed(pageSet(Array(500).keys()), pageSet(), false);
        if (type === 'fed') first.close();
        if (type === 'lost') {
          assert.equal(target.fed(1), null);
          target.feed(pageSet([1, 2, 3]), pageSet(), false);
          (isEarly ? replace : end)();
        }
        if (type === 'replaced' && isEarly) end();
        if (type !== 'ramEnded') return;
        target.feed(...everything(), true);
        if (!isEarly) replace();
      },
    );
    const carried = connect(listenPath);
    carried.on('error', () => {});
    carried.write(control.subarray(0, cut));
    try {
      const rebuilt = await second.bytes;
      const last = isEarly ? ['replaced', 'ramEnded'] : ['ramEnded', 'replaced'];
      assert.deepEqual(events, ['pages', 'fed', 'lost', ...last]);
      assert.ok(rebuilt.equals(undisturbed));
    } finally {
      target.close();
      carried.destroy();
      second.close();
    }
  });
}

test('a waiting QEMU that goes away when it may have its devices already is not replaced', async () => {
  const { control, shadow } = await taken(kept('q35-return-path.0'));
  const [listenPath, firstPath, secondPath] = [path(), path(), path()];
  const [first, second] = [await sink(firstPath), await sink(secondPath)];
  let failed: (message: string) => void = () => {};
  const failure = new Promise<string>((resolve) => {
    failed = resolve;
  });
  const target = openQemuTarget(
    { staging: shadow, listenPath, qemuPath: firstPath, digestKey: null },
    ({ type, message }) => {
      assert.notEqual(type, 'lost');
      if (type === 'ramEnded') first.close();
      if (type === 'failed') failed(message);
    },
  );
  const carried = connect(listenPath);
  // The target closes the stream when it has no QEMU left. Give it the second QEMU then.
  carried.resume().once('end', () => giveQemu(target, secondPath));
  carried.write(control);
  assert.match(await failure, /too far to restart the destination QEMU/);
  target.close();
  carried.destroy();
  second.close();
});
