/**
 * The data fed to a destination QEMU, and the digests used to verify it. A socket stands in for
 * QEMU.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync, writeSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import fc from 'fast-check';
import { QemuFeeder } from '../../src/hypervisors/vmm/stream/feeder.ts';
import { createPageSet, createRegion, digestPages } from '../../src/native.ts';
import type { IncomingOptions } from '../../src/ports/hypervisor.ts';
import type { BulkLink } from '../../src/ports/transport.ts';
import { pagesTransferId, stagingBytes } from '../../src/protocols/vmm/staging.ts';
import { DIGEST_KEY, pairUp } from '../transports/bulk-pair.ts';
import { changed, hiddenChanges, PAGE_BYTES } from '../util/same-crc.ts';

const [FED, LATE] = [randomBytes(PAGE_BYTES), randomBytes(PAGE_BYTES)];
/** A frame of `native/qemu/control_stream.h`: one RAM block of one page. */
const LAYOUT = [1, 0, 0, 0, 18, ...[0, 0, 0, 2], ...[0, 0, 0, 1], 1, 65, 0, 0, 0, 0, 0, 0, 0x10, 0];

function ramEndsAt(sequence: number): Uint8Array {
  return Uint8Array.of(...LAYOUT, 4, 0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, sequence);
}

/**
 * A feeder for a one-page guest. `events` emits `waits` whenever the feeder finds that pages are
 * missing.
 */
async function openFeeder(t: TestContext) {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-fed-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const qemuPath = join(folder, 'in');
  const qemu = createServer().listen(qemuPath);
  t.after(() => qemu.close());
  const loaded = once(qemu, 'connection').then(([socket]) => buffer(socket as Socket));

  const pair = await pairUp({ streams: 1 });
  t.after(() => pair.close());
  pair.source.setCodecPolicy({ kind: 'adaptive' });
  const events = new EventEmitter();
  const receivePages: BulkLink['receivePages'] = (options, listener) => {
    const receiver = pair.target.receivePages(options, listener);
    const hasLanded = (sequence: number) => {
      const answer = receiver.hasLanded?.(sequence) ?? false;
      if (!answer) events.emit('waits');
      return answer;
    };
    return { ...receiver, hasLanded };
  };
  const link = { receivePages, receiveBytes: () => ({ close: () => {} }) };
  const name = { epoch: 1, digestKey: DIGEST_KEY };
  const description = { memoryBytes: PAGE_BYTES };
  const incoming = { ...name, link, transferId: 7, description, onReturn: () => {} };
  const feeder = new QemuFeeder({
    incoming: incoming as unknown as IncomingOptions,
    mayStage: true,
    qemuPath,
    onEvent: (event) => assert.fail(JSON.stringify(event)),
    onLost: () => {},
  });
  t.after(() => feeder.close());

  const region = createRegion({ name: 'source', sizeBytes: stagingBytes(PAGE_BYTES) });
  t.after(() => region.close());
  const sender = pair.source.sendPages(
    { ...name, transferId: pagesTransferId(7), region },
    (event) =>
      event.type === 'failed' ? events.emit('error', event.error) : events.emit(event.type),
  );
  t.after(() => sender.close());
  const digestOf = (content: Buffer): Buffer => {
    writeSync(region.fd, content, 0, PAGE_BYTES, 0);
    return Buffer.from(digestPages(region, 0, 1, null, DIGEST_KEY));
  };
  /** Resolves with the sequence number of the page's chunk, once the page is in staging. */
  const land = async (content: Buffer): Promise<number> => {
    writeSync(region.fd, content, 0, PAGE_BYTES, 0);
    const pages = createPageSet(region.sizeBytes / PAGE_BYTES);
    pages.add(0);
    sender.send(pages);
    await once(events, 'batchAcked');
    return sender.lastSequence?.() ?? assert.fail('no page waits');
  };
  const sendStream = (bytes: Uint8Array): void => {
    const source = connect(`${qemuPath}.c`).end(bytes);
    t.after(() => source.destroy());
  };
  const fedDigest = () => feeder.fedDigests()?.(0, 1);
  return { loaded, events, land, sendStream, digestOf, fedDigest };
}

test('a page that lands in staging after QEMU has loaded does not change the digests', async (t) => {
  const { loaded, land, sendStream, digestOf, fedDigest } = await openFeeder(t);
  sendStream(ramEndsAt(await land(FED)));
  assert.ok((await loaded).includes(FED), 'QEMU got the page');
  await land(LATE);
  assert.deepEqual(fedDigest(), digestOf(FED));
});

test('devices that overtake the last version of a page wait for it, though it keeps the CRC', async (t) => {
  await fc.assert(
    fc.asyncProperty(hiddenChanges, async (change) => {
      const { loaded, events, land, sendStream, digestOf, fedDigest } = await openFeeder(t);
      const last = changed(FED, change);
      sendStream(ramEndsAt((await land(FED)) + 1));
      await Promise.race([once(events, 'waits'), loaded]);
      await land(last);
      assert.ok((await loaded).includes(last), 'QEMU got the last version');
      assert.deepEqual(fedDigest(), digestOf(last));
    }),
    { numRuns: 5 },
  );
});

/** QEMU's stream for RAM blocks of these sizes in pages. The last block's first page is sent once for each version. */
function wholeStream(blockPages: readonly number[], versions: readonly Buffer[]): Buffer {
  const word = (value: number) => Buffer.from(value.toString(16).padStart(16, '0'), 'hex');
  const text = (name: string) => Buffer.from([name.length, ...Buffer.from(name)]);
  const [section, endOfRecords] = [Buffer.of(0, 0, 0, 2), word(0x10)];
  const footer = [endOfRecords, Buffer.of(0x7e), section];
  const total = blockPages.reduce((sum, pages) => sum + pages * PAGE_BYTES, 0);
  return Buffer.concat([
    ...[Buffer.from('QEVM'), Buffer.of(0, 0, 0, 3)],
    ...[Buffer.of(1), section, text('ram'), Buffer.of(0, 0, 0, 0, 0, 0, 0, 4), word(total + 4)],
    ...blockPages.flatMap((pages, index) => [text(`block${index}`), word(pages * PAGE_BYTES)]),
    ...[...footer, Buffer.of(3), section],
    ...versions.flatMap((page) => [word(8), text(`block${blockPages.length - 1}`), page]),
    ...footer,
  ]);
}

test('a stream that passes through whole is digested on its way, and the RAM is found by its size', async (t) => {
  const { loaded, sendStream, digestOf, fedDigest } = await openFeeder(t);
  // The first RAM block is a memory module larger than staging. With this many versions, some are
  // split across two reads.
  const stream = wholeStream([2 ** 20, 1], [...Array<Buffer>(200).fill(LATE), FED]);
  sendStream(stream);
  assert.ok((await loaded).equals(stream));
  assert.deepEqual(fedDigest(), digestOf(FED));
});

for (const [what, stream] of Object.entries({
  'ends within its RAM': wholeStream([1], [FED]).subarray(0, -1),
  'has two blocks of the size of the RAM': wholeStream([1, 1], [FED]),
  'has no block of the size of the RAM': wholeStream([2], [FED]),
})) {
  test(`a stream that ${what} passes through, and gives no digests`, async (t) => {
    const { loaded, sendStream, fedDigest } = await openFeeder(t);
    sendStream(stream);
    assert.ok((await loaded).equals(stream));
    assert.equal(fedDigest(), undefined);
  });
}
