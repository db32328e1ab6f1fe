/**
 * A snapshot file: the header, the `received` count, then the data. `received` counts only bytes
 * that were synced before the count was written, so a broken transfer can safely resume there.
 */

import type { Snapshot } from '../../../protocols/raft/data.ts';
import type { RaftLogIdentity } from '../../../protocols/raft/log-storage.ts';
import { ByteReader } from '../byte-reader.ts';
import { ByteWriter } from '../byte-writer.ts';
import { crc32c } from '../crc32c.ts';
import { corruptLogError } from '../log-error.ts';
import { roundUpToSector, SECTOR_BYTES } from './batch-format.ts';
import { MAGIC_SNAPSHOT, readFileHeader, writeFileHeader } from './file-header.ts';
import { readSnapshot, writeSnapshot } from './record-format.ts';

export interface SnapshotLayout {
  readonly snapshot: Snapshot;
  /** The file offset of the count of received bytes, which has a sector of its own. */
  readonly receivedByteCountOffset: number;
  readonly dataOffset: number;
  /**
   * The header's CRC. It seeds the CRC of the count of received bytes, so that a count left from
   * another snapshot fails its check.
   */
  readonly crcSeed: number;
}

/** Encodes the start of a snapshot file: its header, and a count of 0 received bytes. */
export function writeSnapshotHeader(
  identity: RaftLogIdentity,
  snapshot: Snapshot,
): { readonly bytes: Uint8Array; readonly layout: SnapshotLayout } {
  const header = writeFileHeader(MAGIC_SNAPSHOT, identity, (to) => writeSnapshot(to, snapshot));
  const layout = layoutOf(snapshot, header.length, new ByteReader(header, 12).u32());
  const bytes = new Uint8Array(layout.dataOffset);
  bytes.set(header);
  bytes.set(encodeReceivedByteCount(layout, 0), layout.receivedByteCountOffset);
  return { bytes, layout };
}

/**
 * Decodes a snapshot file's header. Throws a `DwcpError` if it is damaged, has another format, or
 * belongs to another replica.
 */
export function readSnapshotHeader(
  file: Uint8Array,
  identity: RaftLogIdentity,
  name: string,
): SnapshotLayout {
  const { body, end, crc } = readFileHeader(file, 0, MAGIC_SNAPSHOT, identity, name);
  const snapshot = readSnapshot(body);
  if (!body.isDone) throw corruptLogError(name, 0, 'its header is malformed');
  return layoutOf(snapshot, end, crc);
}

export function encodeReceivedByteCount({ crcSeed }: SnapshotLayout, bytes: number): Uint8Array {
  const to = new ByteWriter(16);
  to.u32(0);
  to.u64(bytes);
  to.overwriteU32At(0, crc32c(to.written, 4, 12, crcSeed));
  return to.written;
}

/**
 * Reads how many bytes of a partial snapshot were received. Returns 0 if the count is damaged, so
 * that the transfer restarts from the beginning.
 */
export function readReceivedByteCount(
  file: Uint8Array,
  { crcSeed, receivedByteCountOffset }: SnapshotLayout,
): number {
  const from = new ByteReader(file, receivedByteCountOffset);
  const crc = from.u32();
  const bytes = from.u64();
  if (
    from.failed ||
    crc32c(file, receivedByteCountOffset + 4, receivedByteCountOffset + 12, crcSeed) !== crc
  )
    return 0;
  return bytes;
}

function layoutOf(snapshot: Snapshot, headerBytes: number, seed: number): SnapshotLayout {
  const receivedByteCountOffset = roundUpToSector(headerBytes);
  return {
    snapshot,
    receivedByteCountOffset,
    dataOffset: receivedByteCountOffset + SECTOR_BYTES,
    crcSeed: seed,
  };
}
