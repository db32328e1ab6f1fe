/** Zero-copy chunks over TCP, through a relay that can hold back or damage what the source sends. */

import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { fstatSync, readFileSync, writeSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  joinRegions,
} from '../../src/native.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { until } from '../util/until.ts';
import { DIGEST_KEY, dialJoined, type PairOptions, pairUp, someKeys } from './bulk-pair.ts';

const PAGES = 1024;
const SIZE_BYTES = PAGES * PAGE_BYTES;
const CHUNK_BYTES = 64 * PAGE_BYTES;
const GRANT_BYTES = 48 + 24;
/** An offset in the stream that lies inside a page of the first chunk. */
const INSIDE_BYTES = 5 * PAGE_BYTES;

/** Relays one stream. It keeps what the source sends after `INSIDE_BYTES`, until `release`. */
class Relay {
  #passedBytes = 0;
  #held: Buffer[] | null = [];
  readonly #target: Socket;

  constructor(source: Socket, target: Socket) {
    this.#target = target;
    for (const socket of [source, target]) socket.on('error', () => {});
    target.on('data', (bytes) => source.write(bytes));
    source.on('data', (bytes) => {
      const passing = this.#held === null ? bytes.length : INSIDE_BYTES - this.#passedBytes;
      const passed = bytes.subarray(0, passing);
      this.#passedBytes += passed.length;
      target.write(passed);
      this.#held?.push(bytes.subarray(passing));
    });
  }

  get heldBytes(): number {
    return (this.#held ?? []).reduce((sum, { length }) => sum + length, 0);
  }

  release({ isDamaged = false } = {}): void {
    const held = Buffer.concat(this.#held ?? []);
    this.#held = null;
    if (isDamaged) held.writeUInt8(held.readUInt8(0) ^ 1, 0);
    this.#target.write(held);
  }
}

interface Setting extends Partial<PairOptions> {
  readonly hasKey?: boolean;
  readonly isEmpty?: boolean;
}

/** Opens a transfer without streams. Every fourth page of the source is zero. */
async function openTransfer(t: TestContext, setting: Setting = {}) {
  const { hasKey = true, isEmpty = false } = setting;
  const pair = await pairUp({ streams: 0, chunkBytes: CHUNK_BYTES, ...setting });
  const from = createRegion({ name: 'from', sizeBytes: SIZE_BYTES });
  const to = createRegion({ name: 'to', sizeBytes: SIZE_BYTES });
  fillRegionWithTestPages(from, 1, 4);
  if (!isEmpty) fillRegionWithTestPages(to, 2, 0);
  const events = new EventEmitter();
  const key = hasKey ? { digestKey: DIGEST_KEY } : {};
  const name = {
    transferId: 1,
    epoch: 1,
    ...key,
    isZeroCopy: true,
  };
  const receiver = pair.target.receivePages({ ...name, region: to, isEmpty }, ({ error }) =>
    events.emit('error', error),
  );
  const region = joinRegions([from], { tracksPerHugePage: true });
  const sender = pair.source.sendPages({ ...name, region }, (event) =>
    event.type === 'failed' ? events.emit('error', event.error) : events.emit('acked'),
  );
  t.after(() => {
    for (const each of [sender, receiver, pair]) each.close();
  });
  const all = createPageSet(PAGES);
  all.addAll();
  const send = (): Promise<unknown> => {
    sender.send(all);
    return once(events, 'acked');
  };
  /** Dials a stream, and waits for the target's first frame on it, which is its grant if any. */
  const dial = async (port = pair.port) => {
    const before = pair.source.counters().wireBytesReceived;
    const stream = await dialJoined(pair.dialling, pair.source, port);
    await until(() => pair.source.counters().wireBytesReceived >= before + GRANT_BYTES || !hasKey);
    return stream;
  };
  /** Starts the first round through a relay, and waits until half a page of it is written. */
  const sendHeld = async () => {
    const server = createServer().listen(0, '127.0.0.1');
    await once(server, 'listening');
    const dialled = dial((server.address() as AddressInfo).port);
    const [source] = (await once(server, 'connection')) as [Socket];
    const target = connect(pair.port, '127.0.0.1');
    t.after(() => {
      for (const socket of [source, target]) socket.destroy();
      server.close();
    });
    const relay = new Relay(source, target);
    const stream = await dialled;
    const acked = send();
    await until(() => relay.heldBytes > CHUNK_BYTES);
    await until(() => pair.target.counters().wireBytesReceived > INSIDE_BYTES - PAGE_BYTES / 2);
    return { relay, stream, acked };
  };
  const bytesOf = ({ fd }: { fd: number }) => readFileSync(`/proc/self/fd/${fd}`);
  const assertEqual = () => {
    assert.ok(bytesOf(from).equals(bytesOf(to)), 'memory differs');
    const expected = digestPages(from, 0, PAGES, key.digestKey);
    assert.ok(
      Buffer.from(expected).equals(expandDigests(receiver.digestTable()(0, PAGES))),
      'digests differ',
    );
  };
  return { pair, from, to, sender, receiver, dial, send, sendHeld, bytesOf, assertEqual };
}

test('the first round is sent zero-copy, and the next round skips unchanged pages', async (t) => {
  const { pair, from, sender, dial, send, assertEqual } = await openTransfer(t);
  await dial();
  await send();
  assertEqual();
  assert.equal(pair.source.counters().rdma.regionCopiedBytes, 0);
  assert.equal(pair.target.counters().rdma.regionCopiedBytes, 0);
  assert.equal(pair.source.counters().rdma.directStreams, 0);
  assert.ok(sender.counters().wireBytes > (SIZE_BYTES * 3) / 4);
  writeSync(from.fd, 'changed', 10 * PAGE_BYTES);
  await send();
  assertEqual();
  assert.ok(pair.source.counters().rdma.regionCopiedBytes < SIZE_BYTES / 8);
});

const COPYING: Record<string, Setting> = {
  'without a digest key': { hasKey: false },
  'on an encrypted link': { keys: someKeys() },
};
for (const [name, setting] of Object.entries(COPYING)) {
  test(`pages are copied instead of sent zero-copy ${name}`, async (t) => {
    const { pair, dial, send, assertEqual } = await openTransfer(t, setting);
    await dial();
    await send();
    assertEqual();
    assert.equal(pair.source.counters().rdma.regionCopiedBytes, (SIZE_BYTES * 3) / 4);
  });
}

test('zero pages allocate no memory in an empty region, but overwrite pages that arrived earlier', async (t) => {
  const { from, to, dial, send, assertEqual } = await openTransfer(t, { isEmpty: true });
  writeSync(from.fd, Buffer.alloc(SIZE_BYTES / 2), 0, SIZE_BYTES / 2, SIZE_BYTES / 2);
  await dial();
  await send();
  assert.ok(fstatSync(to.fd).blocks * 512 <= SIZE_BYTES / 2);
  writeSync(from.fd, Buffer.alloc(CHUNK_BYTES), 0, CHUNK_BYTES, 0);
  await send();
  assertEqual();
});

test('a page that is damaged in transit is refused and sent again', async (t) => {
  const { receiver, sendHeld, assertEqual } = await openTransfer(t);
  const { relay, acked } = await sendHeld();
  relay.release({ isDamaged: true });
  await acked;
  assert.equal(receiver.counters().refusedPages, 1);
  assertEqual();
});

test('a page that changes, is resent and changes back is not treated as unchanged', async (t) => {
  const { from, to, sendHeld, send, bytesOf, assertEqual } = await openTransfer(t);
  const before = bytesOf(from).subarray(0, CHUNK_BYTES);
  const { relay, acked } = await sendHeld();
  writeSync(from.fd, Buffer.alloc(CHUNK_BYTES, 7), 0, CHUNK_BYTES, 0);
  relay.release({ isDamaged: true });
  await acked;
  assert.ok(bytesOf(to).includes(Buffer.alloc(PAGE_BYTES, 7)), 'the changed page was resent');
  writeSync(from.fd, before, 0, CHUNK_BYTES, 0);
  await send();
  assertEqual();
});

test('chunks interrupted in the middle of a page are resent, and their late remainder writes nothing', async (t) => {
  const { pair, from, dial, send, sendHeld, assertEqual } = await openTransfer(t);
  const { relay, stream, acked } = await sendHeld();
  stream.close();
  await dial();
  await acked;
  assertEqual();
  fillRegionWithTestPages(from, 3, 5);
  await send();
  relay.release();
  await until(() => pair.target.counters().chunksDuplicate > 0);
  assertEqual();
});

test('nothing is written after access is revoked', async (t) => {
  const { pair, to, receiver, sendHeld, bytesOf } = await openTransfer(t);
  const { relay } = await sendHeld();
  assert.ok(receiver.revoke());
  const before = bytesOf(to);
  relay.release();
  await until(() => pair.lost.length > 0);
  assert.match(pair.lost[0]?.message ?? '', /without having granted access/);
  assert.ok(bytesOf(to).equals(before), 'memory changed');
});
