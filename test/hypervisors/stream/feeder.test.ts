/** The destination's end of QEMU's stream. These tests write the source's bytes themselves. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { existsSync, writeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { createPageSet, createRegion, digestPages } from '../../../src/native.ts';
import type { BulkLink } from '../../../src/ports/transport.ts';
import { expandDigests } from '../../../src/protocols/migration/digest-runs.ts';
import { pagesTransferId } from '../../../src/protocols/vmm/transfer-ids.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { DIGEST_KEY, pairUp } from '../../transports/bulk-pair.ts';
import { fc } from '../../util/fast-check.ts';
import { changed, hiddenChanges } from '../../util/same-crc.ts';
import { until } from '../../util/until.ts';
import { dial, NO_BYTES, openFeeder, TRANSFER } from './ends.ts';
import { DEVICES, headOf, record, startFakeQemu, streamOf, text, word } from './fake-qemu.ts';

const [FED, LATE] = [randomBytes(PAGE_BYTES), randomBytes(PAGE_BYTES)];

/** A frame of `native/qemu/control_stream.h`. */
function frame(type: number, ...parts: readonly Buffer[]): Buffer {
  const body = Buffer.concat(parts);
  return Buffer.concat([Buffer.of(type), word(body.length).subarray(4), body]);
}
const layout = (bytes: number): Buffer => frame(1, word(2 * 2 ** 32 + 1), text('ram'), word(bytes));
const ONE_PAGE = Buffer.concat([frame(2, headOf({ ram: 1 })), layout(PAGE_BYTES)]);

function digestOf(content: Buffer): Buffer {
  const region = createRegion({ name: 'page', sizeBytes: PAGE_BYTES });
  writeSync(region.fd, content);
  const digest = Buffer.from(digestPages(region, 0, 1, DIGEST_KEY));
  region.close();
  return digest;
}

/** A feeder for a VM of one page. `signals` emits `waits` when it finds that pages are missing. */
async function onePage(t: TestContext) {
  const qemu = startFakeQemu(t);
  const pair = await pairUp({ streams: 1 });
  pair.source.setCodecPolicy({ kind: 'adaptive' });
  const signals = new EventEmitter();
  const receivePages: BulkLink['receivePages'] = (options, listener) => {
    const receiver = pair.target.receivePages(options, listener);
    const isWritten = (sequence: number) => {
      const answer = receiver.isWritten?.(sequence) ?? false;
      signals.emit(answer ? 'passes' : 'waits');
      return answer;
    };
    signals.emit('opened');
    return { ...receiver, isWritten };
  };
  const { feeder } = openFeeder(t, qemu, 1, { ...NO_BYTES, receivePages });
  const control = dial(t, `${qemu.path}.c`);
  control.write(ONE_PAGE);
  await once(signals, 'opened');
  const region = createRegion({ name: 'source', sizeBytes: PAGE_BYTES });
  const sender = pair.source.sendPages(
    { ...TRANSFER, transferId: pagesTransferId(TRANSFER.transferId), region },
    (event) => (event.type === 'failed' ? signals.emit('error', event.error) : signals.emit('ack')),
  );
  t.after(() => {
    sender.close();
    region.close();
    return pair.close();
  });
  /** Sends the page in one chunk. */
  const send = async (content: Buffer): Promise<void> => {
    writeSync(region.fd, content, 0, PAGE_BYTES, 0);
    const pages = createPageSet(1);
    pages.add(0);
    sender.send(pages);
    await once(signals, 'ack');
  };
  const endAt = (sequence: number) =>
    control.write(Buffer.concat([frame(4, word(sequence)), DEVICES]));
  const loaded = async () => {
    await until(() => qemu.loader.bytes.includes(DEVICES), 'QEMU has the devices');
    return [
      qemu.loader.ram().get('ram'),
      Buffer.from(expandDigests(feeder.fedPageDigests()?.(0, 1) ?? [])),
    ];
  };
  return { signals, send, endAt, loaded };
}

test('a page that arrives after the device state changes neither the RAM nor the digests', async (t) => {
  const { send, endAt, loaded } = await onePage(t);
  await send(FED);
  endAt(1);
  await loaded();
  await send(LATE);
  assert.deepEqual(await loaded(), [FED, digestOf(FED)]);
});

test("device state that arrives before a page's last version is held until that arrives, even if the CRC is the same", async (t) => {
  await fc.assert(
    fc.asyncProperty(hiddenChanges, async (change) => {
      const { signals, send, endAt, loaded } = await onePage(t);
      const last = changed(FED, change);
      await send(FED);
      endAt(2);
      const steps = ['waits', 'passes'].map((step) => once(signals, step).then(() => step));
      assert.equal(await Promise.race(steps), 'waits', 'the device state overtook a page');
      await send(last);
      assert.deepEqual(await loaded(), [last, digestOf(last)]);
    }),
    { numRuns: 5 },
  );
});

test('a control stream with a malformed frame or RAM layout is refused', async (t) => {
  const link = { ...NO_BYTES, receivePages: NO_BYTES.receiveBytes };
  for (const bytes of [
    ...[frame(9), frame(4, word(0)), Buffer.of(1, 255, 255, 255, 255)],
    ...[frame(1, word(2 * 2 ** 32)), frame(1, word(3 * 2 ** 32 - 1))],
    ...[layout(0), layout(PAGE_BYTES + 1), layout(2 ** 44)],
    ...[frame(4), frame(4, word(0), word(0)), layout(PAGE_BYTES)].map((last) =>
      Buffer.concat([ONE_PAGE, last]),
    ),
  ]) {
    const qemu = startFakeQemu(t);
    const { events } = openFeeder(t, qemu, 1, link, [], 'off');
    dial(t, `${qemu.path}.c`).write(Buffer.concat([bytes, DEVICES]));
    await until(() => events.length > 0, `${bytes.toString('hex')} is refused`);
    assert.match(events.join(), /frame|layout/);
    assert.ok(!qemu.loader.bytes.includes(DEVICES));
  }
});

test('if the link is closed by the time QEMU is ready, the feeder fails to open and leaves no socket behind', async (t) => {
  const qemu = startFakeQemu(t);
  const receiveBytes = (): never => {
    throw new DwcpError('ERR_DWCP_CLOSED', 'the link was closed');
  };
  assert.throws(() => openFeeder(t, qemu, 1, { receiveBytes }), { code: 'ERR_DWCP_CLOSED' });
  assert.equal(existsSync(`${qemu.path}.c`), false);
  const socket = await qemu.socket;
  await until(() => socket.readableEnded, "QEMU's socket is closed");
});

async function passWhole(t: TestContext, stream: Buffer, blocks: readonly string[] = []) {
  const qemu = startFakeQemu(t);
  const pages = Math.max(1, blocks.length);
  const { feeder } = openFeeder(t, qemu, pages, NO_BYTES, blocks);
  dial(t, `${qemu.path}.c`).end(stream);
  await until(() => qemu.loader.bytes.length >= stream.length, 'it has arrived');
  assert.ok(qemu.loader.bytes.equals(stream));
  const fed = feeder.fedPageDigests()?.(0, pages);
  return fed && Buffer.from(expandDigests(fed));
}

test("pages in a migration stream that is forwarded unchanged are still hashed, from the block with the RAM's size", async (t) => {
  // With this many versions, some are split across two reads.
  const records = [...Array<Buffer>(200).fill(LATE), FED].map((page) => record('ram', 0, page));
  assert.deepEqual(await passWhole(t, streamOf({ module: 9, ram: 1 }, records)), digestOf(FED));
});

test('named blocks are hashed in the order of their names, and only if they add up to the memory', async (t) => {
  const stream = streamOf({ ram: 1, video: 2, dimm: 1 }, [
    record('ram', 0, FED),
    record('video', 1, FED),
    record('dimm', 0, LATE),
  ]);
  assert.deepEqual(
    await passWhole(t, stream, ['dimm', 'ram']),
    Buffer.concat([digestOf(LATE), digestOf(FED)]),
  );
  for (const other of ['ram', 'video', 'missing'])
    assert.equal(await passWhole(t, stream, ['ram', other]), undefined, other);
});

const RECORDS = [record('ram', 0, FED)];
for (const [what, stream] of Object.entries({
  'ends within its RAM': streamOf({ ram: 1 }, RECORDS).subarray(0, -1 - DEVICES.length),
  'has two blocks of the size of the RAM': streamOf({ other: 1, ram: 1 }, RECORDS),
  'has no block of the size of the RAM': streamOf({ ram: 2 }, RECORDS),
})) {
  test(`a migration stream that is forwarded unchanged gives no digests if it ${what}`, async (t) => {
    assert.equal(await passWhole(t, stream), undefined);
  });
}
