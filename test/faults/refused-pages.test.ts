/** Refused pages, with one side played by hand. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import {
  createPageSet,
  createRegion,
  fillRegionWithTestPages,
  pageKernels,
} from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { DIGEST_KEY, pairUp } from '../transports/bulk-pair.ts';
import { changed } from '../util/same-crc.ts';
import { until } from '../util/until.ts';
import { FRAME_TYPE, frame } from './frames.ts';
import { RawPeer } from './raw-peer.ts';

const NAME = { transferId: 1, epoch: 1 };
/** `EntryKind` of `native/engine/frame.h`. */
const KIND = { whole: 0, known: 1, copy: 3, delta: 4 } as const;
const FIRST = Buffer.alloc(PAGE_BYTES, 'first');
const SECOND = changed(FIRST, { offset: 8, bytes: Uint8Array.of(1) });
const THIRD = changed(SECOND, { offset: 800, bytes: Uint8Array.of(1) });
const UNKNOWN_CONTENT = Buffer.alloc(32);

function digestOf(page: Buffer, key: Buffer | null = Buffer.from(DIGEST_KEY, 'hex')): Buffer {
  return Buffer.from(BigUint64Array.of(pageKernels.digestPage(page, false, key)).buffer);
}

/** A delta that carries one cell of `result`. */
function deltaRecord(result: Buffer, offset: number, digest = digestOf(result)): Buffer {
  const cell = Math.floor(offset / 16);
  const masks = Buffer.from(Uint16Array.of(1 << (cell >> 4), 1 << (cell % 16)).buffer);
  return Buffer.concat([digest, masks, result.subarray(cell * 16, (cell + 1) * 16)]);
}

async function openReceiver(t: TestContext, key: object = { digestKey: DIGEST_KEY }) {
  const pair = await pairUp({ streams: 1 });
  const region = createRegion({ name: 'to', sizeBytes: 2 * PAGE_BYTES });
  const receiver = pair.target.receivePages({ ...NAME, ...key, region }, () => {});
  const peer = new RawPeer(pair.port);
  t.after(() => {
    for (const each of [peer, receiver, pair, region]) each.close();
  });
  await peer.join();
  peer.drain();
  const handled = (): number => {
    const { writtenPages, stalePages, refusedPages } = receiver.counters();
    return writtenPages + stalePages + refusedPages;
  };
  const send = async (seq: number, page: number, kind: number, record: Buffer) => {
    const before = handled();
    const map = Buffer.from(Uint32Array.of(page, 1 | (kind << 28)).buffer);
    const fields = {
      type: FRAME_TYPE.chunkPages,
      ...NAME,
      seq,
      mapEntries: 1,
      rawBytes: record.length,
    };
    peer.send(frame(fields, Buffer.concat([map, record])));
    await until(() => handled() > before);
  };
  const firstPage = () => readFileSync(`/proc/self/fd/${region.fd}`).subarray(0, PAGE_BYTES);
  return { receiver, send, firstPage };
}

test("a page delta is applied if the receiver accepted the page's previous version, and refused if it did not", async (t) => {
  const { receiver, send, firstPage } = await openReceiver(t);
  await send(1, 0, KIND.whole, THIRD);
  await send(2, 0, KIND.delta, deltaRecord(SECOND, 800));
  assert.ok(firstPage().equals(SECOND));
  await send(3, 0, KIND.known, UNKNOWN_CONTENT);
  await send(4, 0, KIND.delta, deltaRecord(FIRST, 8));
  assert.ok(firstPage().equals(SECOND));
  assert.equal(receiver.counters().refusedPages, 2);
});

test('a delta that lacks a changed cell, as after a collision of hashes, is refused and writes nothing', async (t) => {
  const { receiver, send, firstPage } = await openReceiver(t);
  await send(1, 0, KIND.whole, FIRST);
  await send(2, 0, KIND.delta, deltaRecord(THIRD, 800));
  assert.ok(firstPage().equals(FIRST));
  assert.equal(receiver.counters().refusedPages, 1);
});

test('without a digest key, copies and deltas are refused, because equal digests then prove nothing', async (t) => {
  const { receiver, send } = await openReceiver(t, {});
  await send(1, 0, KIND.whole, FIRST);
  await send(2, 1, KIND.copy, Buffer.concat([Buffer.alloc(4), digestOf(FIRST, null)]));
  await send(3, 0, KIND.delta, deltaRecord(SECOND, 8, digestOf(SECOND, null)));
  assert.equal(receiver.counters().refusedPages, 2);
});

test('a transfer is complete only when no chunk is missing and each refused page has arrived in a newer chunk', async (t) => {
  const { receiver, send } = await openReceiver(t);
  await send(2, 0, KIND.known, UNKNOWN_CONTENT);
  await send(1, 0, KIND.whole, FIRST);
  assert.equal(receiver.isWritten?.(2), false);
  await send(4, 0, KIND.whole, SECOND);
  assert.deepEqual([receiver.isWritten?.(2), receiver.isWritten?.(4)], [true, false]);
  await send(3, 1, KIND.whole, FIRST);
  assert.equal(receiver.isWritten?.(4), true);
});

test('the sender resends all pages that the receiver refused, even if the refusals arrive out of order', async (t) => {
  const pair = await pairUp({ streams: 1 });
  const from = createRegion({ name: 'from', sizeBytes: 1024 * PAGE_BYTES });
  const to = createRegion({ name: 'to', sizeBytes: 1024 * PAGE_BYTES });
  fillRegionWithTestPages(from, 1, 0);
  pair.target.setCodecPolicy({ kind: 'adaptive' });
  const transfer = { ...NAME, digestKey: DIGEST_KEY };
  const receiver = pair.source.receivePages({ ...transfer, region: to }, () => {});
  const sender = pair.target.sendPages({ ...transfer, region: from }, () => {});
  t.after(() => {
    for (const each of [sender, receiver, pair, from, to]) each.close();
  });
  const pages = createPageSet(1024);
  pages.addAll();
  // Only a page that went as a delta or a reference may be refused.
  await until(() => {
    const { pendingPages, duplicatePages } = sender.counters();
    if (pendingPages === 0 && duplicatePages < 2) sender.send(pages);
    return pendingPages === 0 && duplicatePages >= 2;
  });
  const { rawBytes } = sender.counters();
  const peer = new RawPeer(pair.port);
  t.after(() => peer.close());
  await peer.join();
  peer.drain();
  for (const seq of [2, 1]) {
    const page = Buffer.from(Uint32Array.of(seq - 1).buffer);
    peer.send(frame({ type: FRAME_TYPE.pagesRefused, ...NAME, seq }, page));
  }
  await until(() => sender.counters().rawBytes === rawBytes + 2 * PAGE_BYTES, 'both are resent');
});
