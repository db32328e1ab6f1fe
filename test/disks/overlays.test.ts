import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { test } from 'node:test';
import { refuseUnknownOverlays } from '../../src/hypervisors/libvirt/real/overlays.ts';
import { findNewerOverlay } from '../../src/hypervisors/vmm/disks/images/overlays.ts';

const DISK_WRITTEN_AT = 100;
const NOWHERE = { declared: [], imageDirectories: [] };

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
      const found = await findNewerOverlay(join(directory, path), NOWHERE);
      assert.equal(found && basename(found), expected, path);
    }
  });
}

test("a newer overlay is found below a VM's disk, its declared paths and the host's image directories", async (t) => {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-overlays-'));
  t.after(() => rmSync(root, { recursive: true }));
  const [disk, backups] = [join(root, 'vm/disk'), join(root, 'backups')];
  mkdirSync(dirname(disk));
  writeFileSync(disk, '');
  utimesSync(disk, DISK_WRITTEN_AT, DISK_WRITTEN_AT);
  for (const [file, found] of [
    ['vm/snapshots/monday/top', {}],
    ['backups/top', { declared: [join(backups, 'next')] }],
    ['backups/vm/top', { declared: [backups] }],
    ['backups/vm/top', { imageDirectories: ['/', join(root, 'absent'), backups] }],
  ] as const) {
    const [top, places] = [join(root, file), { ...NOWHERE, ...found }];
    mkdirSync(dirname(top), { recursive: true });
    writeFileSync(top, overlay(disk).bytes);
    assert.equal(await findNewerOverlay(disk, places), top);
    await assert.rejects(refuseUnknownOverlays('vm', [disk], places), /top is a snapshot/);
    utimesSync(top, DISK_WRITTEN_AT - 1, DISK_WRITTEN_AT - 1);
    await refuseUnknownOverlays('vm', [disk], places);
  }
});
