/** QEMU's stream from the source's socket, through a real link, into the destination's RAM. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { digestPages } from '../../../src/native.ts';
import { expandDigests } from '../../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { DIGEST_KEY } from '../../transports/bulk-pair.ts';
import { until } from '../../util/until.ts';
import { openPipeline } from './ends.ts';
import {
  addressOfBlock,
  DEVICES,
  headOf,
  Loader,
  partOf,
  record,
  recorded,
  startFakeQemu,
  streamOf,
} from './fake-qemu.ts';

function digestsOf(loader: Loader, names: readonly string[]): Buffer {
  const digests = names.map((name) => {
    const region = loader.blocks.get(name) ?? assert.fail(name);
    return digestPages(region, 0, region.sizeBytes / PAGE_BYTES, DIGEST_KEY);
  });
  return Buffer.concat(digests);
}

function assertSameRam(loaded: Loader, wanted: Loader): void {
  assert.deepEqual([...loaded.blocks.keys()], [...wanted.blocks.keys()]);
  for (const [name, bytes] of wanted.ram()) {
    assert.ok(loaded.ramAtDevices?.get(name)?.equals(bytes), `${name} is whole before the devices`);
  }
}

for (const name of ['q35-return-path.0', 'pc-virtio.0', 'q35-blocks.0']) {
  test(`the recorded QEMU stream ${name} gives the same RAM and device state after passing through the pipeline`, async (t) => {
    const wanted = new Loader(t).push(recorded(name));
    const [largest] = [...wanted.blocks.values()].map(({ sizeBytes }) => sizeBytes / PAGE_BYTES);
    const qemu = startFakeQemu(t, { oldByte: 0xee });
    const { stream, events, carrier } = await openPipeline(t, qemu, { ramPages: largest ?? 0 });
    stream.write(wanted.bytes.subarray(0, -1));
    await until(() => qemu.loader.devices.length === wanted.devices.length - 1, 'it is loaded');
    assert.deepEqual(events, [], 'the end is not seen early');
    stream.write(wanted.bytes.subarray(-1));
    await until(() => events.length > 0 && qemu.loader.devices.equals(wanted.devices), 'it ends');
    assert.deepEqual(events, ['written']);
    assertSameRam(qemu.loader, wanted);
    assert.ok((carrier.counters().pages?.rawPages ?? 0) > 0, 'pages went outside the stream');
  });
}

for (const encodes of [false, true]) {
  test(`NUMA nodes of equal size each receive the last version of their pages (encoded: ${encodes})`, async (t) => {
    const pages = 331;
    const records: Buffer[] = [];
    const base = randomBytes(PAGE_BYTES);
    // Three passes give every order of data and zeros. Many pages are split across two reads.
    for (const pass of [1, 2, 4]) {
      for (const block of ['node0', 'rom', 'node1']) {
        for (let page = 0; page < (block === 'rom' ? 2 : pages); page += 1) {
          const content = Buffer.concat([randomBytes(16), base.subarray(16)]);
          records.push(record(block, page, (page & pass) === 0 ? undefined : content));
        }
      }
    }
    const wanted = new Loader(t).push(streamOf({ node0: pages, rom: 2, node1: pages }, records));
    const qemu = startFakeQemu(t, { oldByte: 0xee });
    const ramBlocks = ['node1', 'node0'];
    const options = { ramPages: 2 * pages, ramBlocks, encodes };
    const { stream, events, feeder } = await openPipeline(t, qemu, options);
    stream.write(wanted.bytes);
    await until(() => qemu.loader.devices.equals(DEVICES) || events.length > 0, 'it is loaded');
    assert.deepEqual(events, []);
    assertSameRam(qemu.loader, wanted);
    assert.ok(qemu.loader.bytes.length < 16 * PAGE_BYTES, 'QEMU loaded no page of the nodes');
    assert.deepEqual(
      Buffer.from(expandDigests(feeder.fedPageDigests()?.(0, 2 * pages) ?? [])),
      digestsOf(wanted, ramBlocks),
    );
  });
}

test('pages that QEMU sends again with small changes travel as deltas', async (t) => {
  const pages = 200;
  const ram = randomBytes(pages * PAGE_BYTES);
  const pass = () =>
    Array.from({ length: pages }, (_, page) => {
      randomBytes(8).copy(ram, page * PAGE_BYTES + page);
      return record('ram', page, ram.subarray(page * PAGE_BYTES, (page + 1) * PAGE_BYTES));
    });
  const [first, second] = [pass(), pass()];
  const wanted = new Loader(t).push(streamOf({ ram: pages }, [...first, ...second]));
  const secondAt = wanted.bytes.indexOf(second[0] ?? assert.fail());
  const qemu = startFakeQemu(t);
  const options = { ramPages: pages, encodes: true };
  const { stream, events, carrier } = await openPipeline(t, qemu, options);
  stream.write(wanted.bytes.subarray(0, secondAt));
  await until(() => carrier.counters().pages?.rawBytes === ram.length, 'the first pass is sent');
  await until(() => carrier.counters().waitingBytes === 0, 'it is acknowledged');
  stream.write(wanted.bytes.subarray(secondAt));
  await until(() => qemu.loader.devices.equals(DEVICES) || events.length > 0, 'it is loaded');
  assertSameRam(qemu.loader, wanted);
  const { rawPages, deltaPages } = carrier.counters().pages ?? assert.fail();
  assert.deepEqual([rawPages, deltaPages], [pages, pages]);
});

test('hot pages are left out of a pass, and read from the VM unless QEMU sends them again', async (t) => {
  const [pages, firstHotPage, hotPages] = [3072, 1200, 200];
  const recordsOf = (first: number, count: number, content: Buffer): Buffer[] =>
    Array.from({ length: count }, (_, at) => record('ram', first + at, content));
  const firstPass = recordsOf(0, pages, randomBytes(PAGE_BYTES));
  const source = new Loader(t).push(streamOf({ ram: pages }, firstPass));
  const ramAddress = addressOfBlock((source.blocks.get('ram') ?? assert.fail()).fd);
  const rewritten = recordsOf(firstHotPage, hotPages, randomBytes(PAGE_BYTES));
  const secondPass = recordsOf(firstHotPage, hotPages / 2, randomBytes(PAGE_BYTES));
  const wanted = new Loader(t).push(streamOf({ ram: pages }, [...firstPass, ...secondPass]));
  firstPass.splice(firstHotPage, hotPages, ...rewritten);

  const qemu = startFakeQemu(t, { isPaused: true });
  const { stream, events, carrier } = await openPipeline(t, qemu, { ramPages: pages, ramAddress });
  await toPromise((done) => carrier.sample(done));
  carrier.deferHotPages();
  const readBytes = (): number => Number(/\d+/.exec(readFileSync('/proc/self/io', 'utf8')));
  const readBefore = readBytes();
  const head = headOf({ ram: pages });
  stream.write(Buffer.concat([head, partOf(firstPass)]));
  await until(() => readBytes() - readBefore > 2 ** 23, 'the relay has looked ahead');
  (await qemu.socket).resume();
  stream.write(streamOf({ ram: pages }, secondPass).subarray(head.length));
  await until(() => qemu.loader.devices.equals(DEVICES) || events.length > 0, 'it is loaded');
  assert.deepEqual(events, []);
  assertSameRam(qemu.loader, wanted);
  assert.equal(carrier.counters().pages?.rawPages, pages);
});

test('a rescan sends the pages that changed after QEMU sent them, and no others', async (t) => {
  // More than one slice of the scan, and more changes than the queue takes at once.
  const [pages, changedPages] = [17_001, 700];
  const records = Array.from({ length: pages }, (_, page) =>
    record('ram', page, page < 100 ? randomBytes(PAGE_BYTES) : undefined),
  );
  const source = new Loader(t).push(
    streamOf({ first: 1, ram: pages }, [record('first', 0), ...records]),
  );
  const { fd, sizeBytes } = source.blocks.get('ram') ?? assert.fail();
  const write = (page: number, bytes: Buffer) =>
    writeSync(fd, bytes, 0, bytes.length, page * PAGE_BYTES);
  write(0, Buffer.alloc(PAGE_BYTES));
  write(99, randomBytes((changedPages - 1) * PAGE_BYTES));
  write(pages - 1, randomBytes(PAGE_BYTES));
  const address = addressOfBlock(fd);
  const qemu = startFakeQemu(t);
  const { stream, events, carrier } = await openPipeline(t, qemu, {
    ramPages: pages + 1,
    ramBlocks: ['first', 'ram'],
    rescannedBlocks: [{ name: 'ram', address, sizeBytes }],
  });
  stream.write(source.bytes);
  await until(() => qemu.loader.devices.equals(DEVICES) || events.length > 0, 'it is loaded');
  assert.deepEqual(events, []);
  assertSameRam(qemu.loader, source);
  assert.ok((carrier.counters().pages?.rawPages ?? Infinity) <= 100 + changedPages);
  assert.equal(carrier.isParsed, true);
});

test('a rescan that cannot read the RAM fails before QEMU gets the device state', async (t) => {
  const qemu = startFakeQemu(t);
  const rescannedBlocks = [{ name: 'ram', address: 0n, sizeBytes: PAGE_BYTES }];
  const { stream, events } = await openPipeline(t, qemu, { ramPages: 1, rescannedBlocks });
  stream.write(streamOf({ ram: 1 }, [record('ram', 0)]));
  await until(() => events.length > 0 && qemu.loader.blocks.size > 0, 'it has failed');
  assert.match(events.join(), /RAM is unreadable/);
  assert.equal(qemu.loader.devices.length, 0);
});

test('the source buffers a bounded number of pages while the destination is not reading, and sends them later', async (t) => {
  const pages = 4096;
  const content = randomBytes(PAGE_BYTES);
  const qemu = startFakeQemu(t, { isPaused: true });
  const { stream, carrier } = await openPipeline(t, qemu, { ramPages: pages });
  stream.write(headOf({ ram: pages }));
  stream.write(partOf(Array.from({ length: pages }, (_, page) => record('ram', page, content))));
  await until(() => carrier.counters().waitingBytes > 0, 'pages wait');
  let isDrained = false;
  carrier.drain(() => {
    isDrained = true;
  });
  await delay(100);
  assert.ok(carrier.counters().waitingBytes <= 2.5 * 2 ** 20);
  assert.equal(isDrained, false);
  (await qemu.socket).resume();
  await until(() => isDrained && carrier.counters().pages?.rawPages === pages, 'all is sent');
});

const UNKNOWN_DEVICE = Buffer.from(recorded('q35-virtio-mem.0'));
UNKNOWN_DEVICE.write('future', UNKNOWN_DEVICE.indexOf('virtio-mem-device-early'));

for (const [what, bytes] of Object.entries({
  'is not understood': UNKNOWN_DEVICE,
  'is cut before its first page': recorded('q35-blocks.0').subarray(0, 100),
})) {
  test(`a stream that ${what} passes through byte for byte`, async (t) => {
    const qemu = startFakeQemu(t);
    const { stream, carrier } = await openPipeline(t, qemu, { ramPages: 1 });
    stream.end(bytes);
    await until(() => qemu.loader.bytes.length >= bytes.length, 'it has arrived');
    assert.ok(qemu.loader.bytes.equals(bytes));
    assert.equal(carrier.counters().pages, null);
    assert.equal(carrier.isParsed, false);
  });
}

test('a stream with an invalid page record fails before QEMU gets the device state', async (t) => {
  const qemu = startFakeQemu(t);
  const { stream, events } = await openPipeline(t, qemu, { ramPages: 8 });
  stream.write(streamOf({ ram: 8 }, [record('ram', 0), record('ram', 8)]));
  await until(() => events.length > 0 && qemu.loader.blocks.size > 0, 'it has failed');
  assert.match(events.join(), /a page is outside every RAM block/);
  assert.ok(!qemu.loader.bytes.includes(DEVICES));
});

test('a destination QEMU that dies before the stream begins can be replaced by one that gets the whole stream', async (t) => {
  const [first, second] = [startFakeQemu(t), startFakeQemu(t)];
  const { stream, events, feeder } = await openPipeline(t, first, { ramPages: 8 });
  (await first.socket).destroy();
  await until(() => events.includes('lost'), 'its death is noticed');
  const wanted = new Loader(t).push(streamOf({ ram: 8 }, [record('ram', 3, randomBytes(4096))]));
  assert.equal(feeder.hasBegun, false);
  stream.write(wanted.bytes);
  feeder.replace(second.path);
  await until(() => second.loader.devices.equals(DEVICES), 'it is loaded');
  assertSameRam(second.loader, wanted);
});

test('a destination QEMU that dies after receiving pages cannot be replaced mid-stream, and the sender is not blocked', async (t) => {
  const [first, second] = [startFakeQemu(t), startFakeQemu(t)];
  const { stream, events, feeder, carrier } = await openPipeline(t, first, { ramPages: 8 });
  const send = async (page: number): Promise<void> => {
    stream.write(partOf([record('ram', page, Buffer.alloc(PAGE_BYTES, 1))]));
    const isSent = () => carrier.counters().pages?.rawPages === page + 1;
    await until(() => isSent() && carrier.counters().waitingBytes === 0, 'the page has arrived');
  };
  stream.write(headOf({ ram: 8 }));
  await send(0);
  (await first.socket).destroy();
  await until(() => events.includes('lost'), 'its death is noticed');
  await send(1);
  assert.equal(first.loader.ram().get('ram')?.[PAGE_BYTES], 0, 'its process id may be reused');
  assert.deepEqual([feeder.canFeedReplacement, feeder.hasBegun], [true, true]);
  assert.throws(() => feeder.replace(second.path), { code: 'ERR_DWCP_GUEST_FAILED' });
});
