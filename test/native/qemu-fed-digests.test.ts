/** The digests by which a guest that moved within QEMU's stream is compared. A socket stands for QEMU. */
import assert from 'node:assert/strict';
import { EventEmitter, once } from 'node:events';
import { mkdtempSync, rmSync, writeSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { test } from 'node:test';
import { QemuFeeder } from '../../src/hypervisors/qemu/stream/feeder.ts';
import { createPageSet, createRegion, digestPages } from '../../src/native.ts';
import type { IncomingOptions } from '../../src/ports/hypervisor.ts';
import { pagesTransferId, stagingBytes } from '../../src/protocols/qemu/staging.ts';
import { pairUp } from '../transports/bulk-pair.ts';

const [FED, LATE] = [Buffer.alloc(4096, 'A'), Buffer.alloc(4096, 'B')];
/** Frames of `native/qemu/control_stream.h`: a RAM block of one page, and the end of RAM. */
const LAYOUT = [1, 0, 0, 0, 18, ...[0, 0, 0, 2], ...[0, 0, 0, 1], 1, 65, 0, 0, 0, 0, 0, 0, 0x10, 0];
const RAM_ENDED = [4, 0, 0, 0, 0];

test('a page that lands in staging after QEMU has loaded does not change the digests', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-fed-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const qemuPath = join(folder, 'in');
  const qemu = createServer().listen(qemuPath);
  t.after(() => qemu.close());
  const loaded = once(qemu, 'connection').then(([socket]) => buffer(socket as Socket));

  const pair = await pairUp({ streams: 1 });
  t.after(() => pair.close());
  const link = {
    receivePages: pair.target.receivePages.bind(pair.target),
    receiveBytes: () => ({ close: () => {} }),
  };
  const description = { memoryBytes: 4096 };
  const incoming = { link, transferId: 7, epoch: 1, description, onReturn: () => {} };
  const feeder = new QemuFeeder({
    incoming: incoming as unknown as IncomingOptions,
    qemuPath,
    onEvent: (event) => assert.fail(JSON.stringify(event)),
    onLost: () => {},
  });
  t.after(() => feeder.close());

  const region = createRegion({ name: 'source', sizeBytes: stagingBytes(4096) });
  t.after(() => region.close());
  const events = new EventEmitter();
  const transfer = { transferId: pagesTransferId(7), epoch: 1, region };
  const sender = pair.source.sendPages(transfer, (event) =>
    event.type === 'failed' ? events.emit('error', event.error) : events.emit(event.type),
  );
  t.after(() => sender.close());
  /** Answers the page's digest once the page is in staging. */
  const land = async (content: Buffer): Promise<Uint8Array> => {
    writeSync(region.fd, content, 0, 4096, 0);
    const pages = createPageSet(stagingBytes(4096) / 4096);
    pages.add(0);
    sender.send(pages);
    await once(events, 'batchAcked');
    return new Uint8Array(digestPages(region, 0, 1));
  };

  const ofFed = await land(FED);
  const source = connect(`${qemuPath}.c`).end(Uint8Array.of(...LAYOUT, ...RAM_ENDED));
  t.after(() => source.destroy());
  assert.ok((await loaded).includes(FED), 'QEMU got the page');
  await land(LATE);
  assert.deepEqual(feeder.landedDigests(1)?.(0, 1), ofFed);
});
