/** Whether the files on this host have what a snapshot's metadata says. */

import { constants } from 'node:fs';
import type { Snapshot } from '../../../ports/libvirt/daemon.ts';
import { filesOfSnapshot } from '../../../protocols/libvirt/files.ts';
import {
  creationTimeMsOf,
  imagesWithInternalSnapshot,
} from '../../../protocols/libvirt/snapshots.ts';
import { DwcpError } from '../../../util/errors.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { nullUnlessHung, type OpenFile, storage, withFile } from '../../storage/storage.ts';

const QCOW2_HEADER = { magic: 0x514649fb, countAt: 60, tableAt: 64, bytes: 72 } as const;
/** The fixed part of an entry of the snapshot table. Extra data, an id and a name follow it. */
const QCOW2_SNAPSHOT = { idBytesAt: 12, nameBytesAt: 14, extraBytesAt: 36, bytes: 40 } as const;
const SNAPSHOT_TABLE_BYTES_MAX = 1 << 20;
/** A file server sets a file's time by its own clock. */
const CLOCK_DIFFERENCE_MAX_MS = 60_000;

export async function checkSnapshotFiles(snapshot: Snapshot): Promise<void> {
  const earliestWriteMs = creationTimeMsOf(snapshot) - CLOCK_DIFFERENCE_MAX_MS;
  for (const { file, role } of filesOfSnapshot(snapshot)) {
    const stats = await storage.stat(file).catch(nullIfAbsentOrDenied);
    if (stats === null) throw mismatchError(`${file} is missing`);
    // An earlier snapshot may have left its memory on this host, under the same path.
    if (role === 'snapshotMemory' && stats.mtimeMs < earliestWriteMs)
      throw mismatchError(`${file} is older than the snapshot`);
  }
  for (const file of imagesWithInternalSnapshot(snapshot)) {
    const names = await withFile(file, constants.O_RDONLY, readSnapshotNames).catch(nullUnlessHung);
    // NFS may let QEMU's user read an image, and not root.
    if (names !== null && !names.includes(snapshot.name))
      throw mismatchError(`${file} has no snapshot of that name`);
  }
}

async function readSnapshotNames(image: OpenFile): Promise<readonly string[]> {
  const header = Buffer.from(await storage.read(image, 0, QCOW2_HEADER.bytes));
  if (header.length < QCOW2_HEADER.bytes || header.readUInt32BE(0) !== QCOW2_HEADER.magic)
    return [];
  const count = header.readUInt32BE(QCOW2_HEADER.countAt);
  const tableAt = Number(header.readBigUInt64BE(QCOW2_HEADER.tableAt));
  if (count === 0 || !Number.isSafeInteger(tableAt)) return [];
  const table = Buffer.from(await storage.read(image, tableAt, SNAPSHOT_TABLE_BYTES_MAX));
  const names: string[] = [];
  for (let at = 0; names.length < count && at + QCOW2_SNAPSHOT.bytes <= table.length; ) {
    const idAt = at + QCOW2_SNAPSHOT.bytes + table.readUInt32BE(at + QCOW2_SNAPSHOT.extraBytesAt);
    const nameAt = idAt + table.readUInt16BE(at + QCOW2_SNAPSHOT.idBytesAt);
    const end = nameAt + table.readUInt16BE(at + QCOW2_SNAPSHOT.nameBytesAt);
    names.push(table.subarray(nameAt, end).toString());
    at = Math.ceil(end / 8) * 8;
  }
  return names;
}

function mismatchError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Put the file back, and use "virsh snapshot-create --redefine".',
  });
}
