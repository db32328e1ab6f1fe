import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { test } from 'node:test';
import { refuseUnknownOverlays } from '../../src/hypervisors/libvirt/real/overlays.ts';
import { findNewerOverlay } from '../../src/hypervisors/vmm/disks/images/overlays.ts';

const DISK_WRITTEN_AT = 100;

/** A header, an L1 table of one entry at byte 48, and the backing file's name at byte 56. */
function overlay(backing: string, { hasData = true, writtenAt = DISK_WRITTEN_AT + 1 } = {}) {
  const header = Buffer.alloc(56);
  header.writeUInt32BE(0x514649fb, 0);
  header.writeBigUInt64BE(56n, 8);
  header.writeUInt32BE(backing.length, 16);
  header.writeUInt32BE(1, 36);
  header.writeBigUInt64BE(48n, 40);
  header.writeBigUInt64BE(hasData ? 0x40000n : 0n, 48);
  return { bytes: Buffer.concat([header, Buffer.from(backing)]), writtenAt };
}

for (const [name, files, expected] of [
  ['an overlay with newer writes is found', { top: overlay('disk') }, 'top'],
  ['the topmost overlay of a backing chain is found', { a: overlay('b'), b: overlay('disk') }, 'a'],
  [
    'an empty overlay does not hide an overlay above it',
    { a: overlay('b'), b: overlay('disk', { hasData: false }) },
    'a',
  ],
  ['an empty overlay is ignored', { top: overlay('disk', { hasData: false }) }, null],
  [
    'an overlay last written before its disk is ignored as already merged',
    { top: overlay('disk', { writtenAt: 99 }) },
    null,
  ],
  ['an overlay of another disk is ignored', { top: overlay('other') }, null],
  [
    'the search terminates on a backing chain that loops',
    { disk: overlay('top'), top: overlay('disk') },
    'top',
  ],
] as const) {
  test(name, async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
    t.after(() => rmSync(directory, { recursive: true }));
    const disk = { bytes: Buffer.alloc(0), writtenAt: DISK_WRITTEN_AT };
    for (const [file, { bytes, writtenAt }] of Object.entries({ disk, ...files })) {
      writeFileSync(join(directory, file), bytes);
      utimesSync(join(directory, file), writtenAt, writtenAt);
    }
    mkdirSync(join(directory, 'links'));
    symlinkSync('../disk', join(directory, 'links/disk'));
    for (const path of ['disk', 'links/disk']) {
      const found = await findNewerOverlay(join(directory, path));
      assert.equal(found && basename(found), expected, path);
    }
  });
}

test("a qcow2 overlay newer than a VM's disk is detected and refused in any directory that the VM definition names", async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
  t.after(() => rmSync(root, { recursive: true }));
  const [disk, snapshots] = [join(root, 'disk'), join(root, 'snapshots')];
  const top = join(snapshots, 'top');
  mkdirSync(snapshots);
  writeFileSync(disk, '');
  utimesSync(disk, DISK_WRITTEN_AT, DISK_WRITTEN_AT);
  writeFileSync(top, overlay(disk).bytes);
  for (const declared of [snapshots, top, join(snapshots, 'next')]) {
    assert.equal(await findNewerOverlay(disk, [declared]), top);
    await assert.rejects(refuseUnknownOverlays('vm', [disk], [], [declared]), /top is a snapshot/);
  }
  utimesSync(top, DISK_WRITTEN_AT - 1, DISK_WRITTEN_AT - 1);
  await refuseUnknownOverlays('vm', [disk], [], [snapshots]);
});
