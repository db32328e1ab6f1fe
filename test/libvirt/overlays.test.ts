import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import {
  RealOverlaySearch,
  refuseUnknownOverlays,
} from '../../src/hypervisors/libvirt/real/overlays.ts';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import { until } from '../util/until.ts';

const NOWHERE = { declared: [], imageDirectories: [] };
/** The magic, the version, and the offset and length of the backing file's name. */
const HEADER = ['514649fb', '00000003', '0000000000000014', '00000004'].join('');
const OVERLAY_OF_DISK = Buffer.concat([Buffer.from(HEADER, 'hex'), Buffer.from('disk')]);

test("a known backup overlay does not block a VM's start, unless it has been modified since it was found", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [disk, overlay] = [join(directory, 'disk'), join(directory, 'backup')];
  writeFileSync(disk, '');
  writeFileSync(overlay, OVERLAY_OF_DISK);
  await assert.rejects(refuseUnknownOverlays('vm', [disk], NOWHERE), /backup is a snapshot/);

  const overlays = new RealOverlaySearch();
  overlays.search('vm', [disk]);
  await until(() => overlays.lastFoundOverlays('vm'), 'the search ends');
  await refuseUnknownOverlays('vm', [disk], NOWHERE, overlays.lastFoundOverlays('vm'));

  const later = new Date(Date.now() + 5000);
  utimesSync(overlay, later, later);
  await assert.rejects(
    refuseUnknownOverlays('vm', [disk], NOWHERE, overlays.lastFoundOverlays('vm')),
    /is a snapshot/,
  );
});

test('the search reads the headers in a changed directory at once for a new name, and otherwise after 3 s', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
  t.after(() => rmSync(directory, { recursive: true }));
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const opens = t.mock.method(storage, 'open');
  const overlays = new RealOverlaySearch();
  let searches = 0;
  const countOverlays = async (): Promise<number> => {
    const vm = `vm${searches++}`;
    overlays.search(vm, [join(directory, 'disk')]);
    return (await until(() => overlays.lastFoundOverlays(vm), 'the search ends')).length;
  };
  for (const name of ['disk', 'late']) writeFileSync(join(directory, name), '');
  assert.equal(await countOverlays(), 0);

  writeFileSync(join(directory, 'late'), OVERLAY_OF_DISK);
  assert.deepEqual([await countOverlays(), opens.mock.callCount()], [0, 2]);
  nowMs += 3_000;
  assert.equal(await countOverlays(), 1);

  writeFileSync(join(directory, 'new'), OVERLAY_OF_DISK);
  assert.equal(await countOverlays(), 2);
});
