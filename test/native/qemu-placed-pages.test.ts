/**
 * Pages that come over a dedicated connection are written straight into the destination's RAM. This
 * process stands in for QEMU, with a region as its RAM and a socket for the rest of the stream.
 */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { closeSync, mkdtempSync, readFileSync, rmSync, writeSync } from 'node:fs';
import { createServer, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { QemuFeeder } from '../../src/hypervisors/vmm/stream/feeder.ts';
import { createRegion, digestPages, socketPair } from '../../src/native.ts';
import type { IncomingOptions } from '../../src/ports/hypervisor.ts';
import { dedicatedSocket } from '../../src/transports/dedicated-socket.ts';
import { DIGEST_KEY } from '../transports/bulk-pair.ts';
import { PAGE_BYTES } from '../util/same-crc.ts';
import { until } from '../util/until.ts';

const PAGES = 331;
const RAM_BYTES = PAGES * PAGE_BYTES;
const DEVICES = Buffer.from('\x04the device state');

const word = (value: number): Buffer => Buffer.from(value.toString(16).padStart(16, '0'), 'hex');
const text = (name: string): Buffer => Buffer.from([name.length, ...Buffer.from(name)]);

/** A page record. Without `content`, the page is zero. */
function record(block: string, page: number, content?: Buffer): Buffer {
  const head = word(page * PAGE_BYTES + (content === undefined ? 2 : 8));
  return Buffer.concat([head, text(block), content ?? Buffer.of(0)]);
}

/** A whole stream for the blocks `ram` and `rom`. */
function streamOf(records: readonly Buffer[]): Buffer {
  const section = Buffer.of(0, 0, 0, 2);
  const footer = [word(0x10), Buffer.of(0x7e), section];
  return Buffer.concat([
    ...[Buffer.from('QEVM'), Buffer.of(0, 0, 0, 3), Buffer.of(1), section, text('ram')],
    ...[Buffer.of(0, 0, 0, 0, 0, 0, 0, 4), word(RAM_BYTES + PAGE_BYTES + 4)],
    ...[text('ram'), word(RAM_BYTES), text('rom'), word(PAGE_BYTES), ...footer],
    ...[Buffer.of(3), section, ...records, ...footer, DEVICES],
  ]);
}

/** Sends `stream` to a destination whose RAM is full of old data. */
async function send(t: TestContext, stream: Buffer) {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-placed-'));
  t.after(() => rmSync(folder, { recursive: true, force: true }));
  const qemuPath = join(folder, 'in');
  const qemu = createServer().listen(qemuPath);
  t.after(() => qemu.close());
  const ram = createRegion({ name: 'ram', sizeBytes: RAM_BYTES });
  t.after(() => ram.close());
  writeSync(ram.fd, randomBytes(RAM_BYTES), 0, RAM_BYTES, 0);

  const unused = (): object => ({ close: () => {} });
  const link = { receivePages: unused, receiveBytes: unused };
  const description = { memoryBytes: RAM_BYTES };
  const incoming = { link, description, transferId: 7, epoch: 1, digestKey: DIGEST_KEY };
  const failures: string[] = [];
  const feeder = new QemuFeeder(
    {
      incoming: incoming as unknown as IncomingOptions,
      mayStage: false,
      qemuPath,
      onEvent: (event) => failures.push(event.type === 'failed' ? event.error.message : event.type),
      onLost: () => {},
    },
    process.pid,
  );
  t.after(() => feeder.close());
  const pieces: Buffer[] = [];
  const [loading] = (await once(qemu, 'connection')) as [Socket];
  loading.on('data', (piece: Buffer) => pieces.push(piece));

  const [near, far] = socketPair();
  const take = feeder.allowConnection() ?? assert.fail('the RAM was not found');
  take(dedicatedSocket(near));
  closeSync(near);
  const source = new Socket({ fd: far }).on('error', () => {});
  t.after(() => source.destroy());
  source.write(stream);
  const loaded = (): Buffer => Buffer.concat(pieces);
  await until(() => loaded().includes(DEVICES) || failures.length > 0, 'the stream has ended');
  return { ram, feeder, failures, loaded };
}

test('the last version of each page is in the RAM, and QEMU gets only the rest of the stream', async (t) => {
  const wanted = Buffer.alloc(RAM_BYTES);
  const records: Buffer[] = [];
  const rom = record('rom', 0, randomBytes(PAGE_BYTES));
  // Three passes give every order of data and zeros. Many pages are split across two reads.
  for (let page = 0; page < PAGES; page += 1) {
    for (const pass of [1, 2, 4]) {
      const content = (page & pass) === 0 ? undefined : randomBytes(PAGE_BYTES);
      (content ?? Buffer.alloc(PAGE_BYTES)).copy(wanted, page * PAGE_BYTES);
      records.push(record('ram', page, content));
    }
    if (page === 100) records.push(rom);
  }
  const { ram, feeder, failures, loaded } = await send(t, streamOf(records));
  assert.deepEqual(failures, []);
  assert.ok(readFileSync(`/proc/self/fd/${ram.fd}`).equals(wanted));
  assert.ok(loaded().equals(streamOf([rom])));
  const digests = Buffer.from(digestPages(ram, 0, PAGES, null, DIGEST_KEY));
  assert.deepEqual(feeder.fedDigests()?.(0, PAGES), digests);
  assert.equal(feeder.isRepeatable, false);
});

test('a page outside the RAM fails the migration, and QEMU never gets the device state', async (t) => {
  const { failures, loaded } = await send(t, streamOf([record('ram', 0), record('ram', PAGES)]));
  assert.match(failures.join(), /a page is outside every RAM block/);
  assert.ok(!loaded().includes(DEVICES));
});

test('a stream that cannot be parsed from its first page on goes to QEMU unchanged', async (t) => {
  const stream = streamOf([word(0x800), record('ram', 0, randomBytes(PAGE_BYTES))]);
  const { failures, loaded } = await send(t, stream);
  assert.deepEqual(failures, []);
  assert.ok(loaded().equals(stream));
});
