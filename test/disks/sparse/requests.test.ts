/** What dwcp asks QEMU's NBD server about a disk of 16 TiB, with and without extended headers. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { launchQemu, openQmp, type RunningQemu } from '../../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../../src/hypervisors/vmm/qmp.ts';
import {
  createPageSet,
  createSparseRegion,
  DiskImage,
  type DiskPageSelection,
  openDiskReader,
} from '../../../src/native.ts';
import { DISK_BYTES_MAX } from '../../../src/ports/vmm/disk-parameters.ts';
import { addBitmapArguments } from '../../../src/protocols/vmm/disks/bitmaps.ts';
import { kill } from '../../hypervisors/kill.ts';
import { pairUp } from '../../transports/bulk-pair.ts';
import { until } from '../../util/until.ts';
import { MIB, makeQcow2, testQemu } from '../images.ts';
import { tapNbd } from './nbd-tap.ts';

const PAGES = DISK_BYTES_MAX / 4096;
/** The first pages of 256 KiB that are written. Two meet at the end of a compact request. */
const WRITTEN = [0, 2 ** 20 - 256 - 64, 2 ** 20 - 256, 2 ** 31, PAGES - 64];
const directory = mkdtempSync(join(tmpdir(), 'dwcp-requests-'));
const [serverPath, socketPath] = [join(directory, 'nbd'), join(directory, 'tap')];
let running: RunningQemu;
let qmp: Qmp;

before(async () => {
  const file = await makeQcow2(join(directory, 'image'), DISK_BYTES_MAX);
  const node = `qcow2,node-name=disk,file.driver=file,file.filename=${file}`;
  running = await launchQemu(
    testQemu(),
    ['-M', 'none', '-display', 'none', '-blockdev', node],
    directory,
  );
  qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
  await qmp.ask(
    'block-dirty-bitmap-add',
    addBitmapArguments({ nodeName: 'disk', sizeBytes: DISK_BYTES_MAX }, 'dirty'),
  );
  for (const page of WRITTEN) {
    const line = `qemu-io disk "write -P 1 ${page * 4096} 256k"`;
    assert.equal(await qmp.ask('human-monitor-command', { 'command-line': line }), '');
  }
  await qmp.ask('block-dirty-bitmap-disable', { node: 'disk', name: 'dirty' });
  await qmp.ask('nbd-server-start', { addr: { type: 'unix', data: { path: serverPath } } });
  const exported = { type: 'nbd', id: 'disk', 'node-name': 'disk', writable: true };
  await qmp.ask('block-export-add', { ...exported, bitmaps: ['dirty'] });
});

after(async () => {
  qmp.close();
  await kill(running.process);
  rmSync(directory, { recursive: true, force: true });
});

for (const isOlder of [false, true]) {
  const passes: readonly [string, DiskPageSelection, number][] = [
    ['the first pass', {}, DISK_BYTES_MAX / 2 ** 36 + 2 * WRITTEN.length],
    ['a pass over the dirty blocks', { bitmap: 'dirty' }, 1],
  ];
  for (const [pass, wanted, requestsMax] of passes) {
    test(`${pass} skips holes with few NBD block status requests on ${isOlder ? 'an older' : 'this'} QEMU`, async (context) => {
      const tap = await tapNbd(socketPath, serverPath, { isOlder });
      context.after(() => tap.close());
      const [region, pages] = [createSparseRegion(PAGES), createPageSet(PAGES)];
      const reader = openDiskReader({ region, socketPath, exportName: 'disk', ...wanted });
      await reader.next(pages, 8 * MIB).finally(() => reader.close());
      region.close();
      assert.equal(pages.size(), 64 * WRITTEN.length);
      assert.ok(WRITTEN.every((page) => pages.has(page) && pages.has(page + 63)));
      // Without extended headers, a request covers 4 GiB at most.
      const { qemu } = await qmp.ask<{ qemu: { major: number; minor: number } }>('query-version');
      const isExtended = !isOlder && 100 * qemu.major + qemu.minor >= 802;
      assert.equal(tap.isExtended, isExtended);
      assert.ok(
        tap.statusRequests <= requestsMax + (isExtended ? 0 : 4097),
        `${tap.statusRequests}`,
      );
    });
  }
}

test('closing a target image fails with EIO if the NBD server silently ignored a request to zero a block', async (context) => {
  // An image connects on the event loop, so the tap needs another.
  const tap = new Worker(new URL('nbd-tap.js', import.meta.url), {
    workerData: [socketPath, serverPath, { ignoresZeros: true }],
  });
  context.after(() => tap.terminate());
  await once(tap, 'message');
  const pair = await pairUp({ streams: 1 });
  context.after(() => pair.close());
  const image = new DiskImage(DISK_BYTES_MAX, undefined, socketPath, 'disk');
  const name = { transferId: 1, epoch: 1 };
  const receiver = pair.target.receivePages({ ...name, region: image.writeRegion() }, () => {});
  const sender = pair.source.sendPages({ ...name, region: createSparseRegion(PAGES) }, () => {});
  const zeros = createPageSet(PAGES);
  zeros.add(2 ** 31);
  sender.send(zeros);
  await until(() => receiver.counters().writtenPages === 1);
  await assert.rejects(image.close({ flushes: true }), { errno: 'EIO' });
});
