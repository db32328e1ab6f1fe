import assert from 'node:assert/strict';
import {
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import {
  createPageSet,
  createRegion,
  DiskImage,
  digestPages,
  fillRegionWithTestPages,
} from '../../src/native.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { MIB, type Pair, pairUp } from './bulk-pair.ts';

const PAGES = (4 * MIB) / 4096;
const NAME = { transferId: 5, epoch: 1 };
const directory = mkdtempSync(join(tmpdir(), 'dwcp-landing-'));
let pair: Pair;
before(async () => {
  pair = await pairUp({ streams: 2 });
});
after(() => {
  pair.close();
  rmSync(directory, { recursive: true, force: true });
});

test('pages are written to a file that may end inside the last page, and zero pages use no disk space', async () => {
  const sizeBytes = 4 * MIB - 1000;
  const path = join(directory, 'image');
  writeFileSync(path, Buffer.alloc(sizeBytes, 0x55));
  const from = createRegion({ name: 'disk', sizeBytes: 4 * MIB });
  fillRegionWithTestPages(from, 3, 2);
  const fd = openSync(path, 'r+');
  const to = new DiskImage(sizeBytes, undefined, fd).writeRegion();
  const failures: DwcpError[] = [];
  const receiver = pair.target.receivePages({ ...NAME, region: to }, (e) => failures.push(e.error));
  let isAcked = false;
  const sender = pair.source.sendPages({ ...NAME, region: from }, (event) => {
    isAcked = event.type === 'batchAcked';
  });
  const pages = createPageSet(PAGES);
  pages.addAll();
  sender.send(pages);
  await until(() => isAcked);
  assert.deepEqual(failures, []);
  const sent = Buffer.from(digestPages(from, 0, PAGES));
  assert.ok(
    sent.equals(expandDigests(receiver.digestTable()(0, PAGES))),
    'what landed is what was sent',
  );
  const image = new DiskImage(sizeBytes, undefined, fd);
  await image.scan(0, PAGES);
  const found = expandDigests(await image.digests(0, PAGES - 1));
  assert.ok(sent.subarray(0, (PAGES - 1) * 8).equals(found), 'the file holds what landed');
  assert.equal(readFileSync(path).length, sizeBytes);
  assert.ok(statSync(path).blocks * 512 <= 2.5 * MIB, 'every second page is a hole');
  sender.close();
  receiver.close();
  to.close();
  closeSync(fd);
});

test('a full disk fails the transfer, and no unwritten data is acknowledged', async () => {
  const fd = openSync('/dev/full', 'r+');
  const image = new DiskImage(4 * MIB, undefined, fd);
  const to = image.writeRegion();
  const from = createRegion({ name: 'disk', sizeBytes: 4 * MIB });
  fillRegionWithTestPages(from, 4, 0);
  const failures: DwcpError[] = [];
  const name = { ...NAME, transferId: 6 };
  const receiver = pair.target.receivePages({ ...name, region: to }, (e) => failures.push(e.error));
  const sender = pair.source.sendPages({ ...name, region: from }, () => {});
  const pages = createPageSet(PAGES);
  pages.addAll();
  sender.send(pages);
  await until(() => failures.length > 0);
  assert.equal(failures[0]?.code, 'ERR_DWCP_STORAGE');
  assert.match(failures[0]?.message ?? '', /No space left on device/);
  assert.equal(sender.counters().ackedBytes, 0);
  await assert.rejects(image.close({ flushes: false }), { errno: 'ENOSPC' });
  sender.close();
  receiver.close();
  to.close();
  closeSync(fd);
});

test('nothing is written to a closed image, even while its transfer is still open', async () => {
  const path = join(directory, 'closed');
  writeFileSync(path, '');
  const fd = openSync(path, 'r+');
  const image = new DiskImage(4 * MIB, undefined, fd);
  closeSync(fd);
  const from = createRegion({ name: 'disk', sizeBytes: 4 * MIB });
  fillRegionWithTestPages(from, 5, 0);
  const name = { ...NAME, transferId: 7 };
  const failures: unknown[] = [];
  const receiver = pair.target.receivePages({ ...name, region: image.writeRegion() }, (e) =>
    failures.push(e),
  );
  await image.close({ flushes: true });
  const sender = pair.source.sendPages({ ...name, region: from }, () => {});
  const pages = createPageSet(PAGES);
  pages.addAll();
  sender.send(pages);
  await until(() => failures.length > 0);
  assert.equal(statSync(path).size, 0);
  sender.close();
  receiver.close();
});
