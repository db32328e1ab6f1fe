/**
 * A chunk as bytes: the header, the page map, then one record per page. Only the checksum detects
 * damage on the wire, as in `native/engine/frame.h`.
 */
import { pageKernels } from '../../../src/native.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';

export const HEADER_BYTES = 40;
const MAGIC = 0x42435744;
const TAG_AT = 36;
const KIND_SHIFT = 28;
const PAGE_MASK = (1 << KIND_SHIFT) - 1;
const KINDS = { whole: 0, known: 1, delta: 4, zero: 8 } as const;
const KNOWN_BYTES = 8;
const DELTA_HEADER_BYTES = 12;

export interface ChunkName {
  readonly transferId: number;
  readonly epoch: number;
}

/** One page in a chunk. `content` and `result` are fingerprints. */
export type PageRecord =
  | { readonly kind: 'zero' }
  | { readonly kind: 'whole'; readonly bytes: Uint8Array }
  | { readonly kind: 'known'; readonly content: number }
  | {
      readonly kind: 'delta';
      readonly result: number;
      /** Pairs of word index and new value. */
      readonly changes: Uint32Array;
    };

export interface PageChunk extends ChunkName {
  readonly type: 'pages';
  readonly seq: number;
  readonly pages: readonly number[];
  /** The record of `pages[index]`. */
  readonly record: (index: number) => PageRecord;
}

export interface ByteChunk extends ChunkName {
  readonly type: 'bytes';
  readonly seq: number;
  readonly payload: Uint8Array;
  readonly isEnd: boolean;
}

/** Copies the records' bytes, so that the frame is independent of guest memory. */
export function encodePages(
  name: ChunkName,
  seq: number,
  pages: readonly number[],
  records: readonly PageRecord[],
): Uint8Array {
  const mapBytes = pages.length * 4;
  const payloadBytes = records.reduce((sum, record) => sum + bytesOf(record), 0);
  const frame = new Uint8Array(HEADER_BYTES + mapBytes + payloadBytes);
  const view = writeHeader(frame, name, seq, { type: 1, count: pages.length, flags: 0 });
  let at = HEADER_BYTES + mapBytes;
  for (const [index, record] of records.entries()) {
    const entry = (pages[index] as number) | (KINDS[record.kind] << KIND_SHIFT);
    view.setUint32(HEADER_BYTES + index * 4, entry >>> 0);
    writeRecord(frame, view, at, record);
    at += bytesOf(record);
  }
  writeChecksum(frame, view);
  return frame;
}

function bytesOf(record: PageRecord): number {
  switch (record.kind) {
    case 'zero':
      return 0;
    case 'whole':
      return PAGE_BYTES;
    case 'known':
      return KNOWN_BYTES;
    case 'delta':
      return DELTA_HEADER_BYTES + record.changes.length * 4;
  }
}

function writeRecord(frame: Uint8Array, view: DataView, at: number, record: PageRecord): void {
  if (record.kind === 'whole') frame.set(record.bytes, at);
  if (record.kind === 'known') view.setFloat64(at, record.content);
  if (record.kind !== 'delta') return;
  view.setFloat64(at, record.result);
  view.setUint32(at + 8, record.changes.length);
  for (const [index, word] of record.changes.entries()) {
    view.setUint32(at + DELTA_HEADER_BYTES + index * 4, word);
  }
}

export function encodeBytes(
  name: ChunkName,
  seq: number,
  payload: Uint8Array,
  isEnd: boolean,
): Uint8Array {
  const frame = new Uint8Array(HEADER_BYTES + payload.length);
  const flags = isEnd ? 1 : 0;
  const view = writeHeader(frame, name, seq, { type: 2, count: payload.length, flags });
  frame.set(payload, HEADER_BYTES);
  writeChecksum(frame, view);
  return frame;
}

/** Returns null if the checksum does not match. */
export function decodeChunk(frame: Uint8Array): PageChunk | ByteChunk | null {
  const view = viewOf(frame);
  if (frame.length < HEADER_BYTES || view.getUint32(0) !== MAGIC) return null;
  const tag = view.getUint32(TAG_AT);
  if (tag !== tagOf(frame)) return null;
  const transferId = view.getFloat64(8);
  const epoch = view.getUint32(16);
  const seq = view.getUint32(20);
  const count = view.getUint32(24);
  const name = { transferId, epoch, seq };
  if (view.getUint32(4) === 2) {
    const payload = frame.subarray(HEADER_BYTES);
    return { type: 'bytes', ...name, payload, isEnd: view.getUint32(28) === 1 };
  }
  const pages: number[] = [];
  const records: PageRecord[] = [];
  let at = HEADER_BYTES + count * 4;
  for (let index = 0; index < count; index += 1) {
    const entry = view.getUint32(HEADER_BYTES + index * 4);
    pages.push(entry & PAGE_MASK);
    const record = readRecord(frame, view, at, entry >>> KIND_SHIFT);
    records.push(record);
    at += bytesOf(record);
  }
  return { type: 'pages', ...name, pages, record: (index) => records[index] as PageRecord };
}

function readRecord(frame: Uint8Array, view: DataView, at: number, kind: number): PageRecord {
  if (kind === KINDS.zero) return { kind: 'zero' };
  if (kind === KINDS.known) return { kind: 'known', content: view.getFloat64(at) };
  if (kind === KINDS.whole) return { kind: 'whole', bytes: frame.subarray(at, at + PAGE_BYTES) };
  const changes = new Uint32Array(view.getUint32(at + 8));
  for (let index = 0; index < changes.length; index += 1) {
    changes[index] = view.getUint32(at + DELTA_HEADER_BYTES + index * 4);
  }
  return { kind: 'delta', result: view.getFloat64(at), changes };
}

/** A tag for traces. Equal frames have equal tags. */
export function tagOfFrame(frame: Uint8Array): number {
  return viewOf(frame).getUint32(TAG_AT);
}

/** A copy of the frame with one bit flipped. */
export function damaged(frame: Uint8Array, bit: number): Uint8Array {
  const copy = frame.slice();
  const at = Math.floor(bit / 8) % copy.length;
  copy[at] = (copy[at] as number) ^ (1 << (bit % 8));
  return copy;
}

function writeHeader(
  frame: Uint8Array,
  { transferId, epoch }: ChunkName,
  seq: number,
  fields: { readonly type: number; readonly count: number; readonly flags: number },
): DataView {
  const view = viewOf(frame);
  view.setUint32(0, MAGIC);
  view.setUint32(4, fields.type);
  view.setFloat64(8, transferId);
  view.setUint32(16, epoch);
  view.setUint32(20, seq);
  view.setUint32(24, fields.count);
  view.setUint32(28, fields.flags);
  view.setUint32(32, frame.length);
  return view;
}

function writeChecksum(frame: Uint8Array, view: DataView): void {
  view.setUint32(TAG_AT, tagOf(frame));
}

/** The CRC32C of all but the tag itself. */
function tagOf(frame: Uint8Array): number {
  const ofHeader = pageKernels.crc32c(0, frame.subarray(0, TAG_AT), false);
  return pageKernels.crc32c(ofHeader, frame.subarray(HEADER_BYTES), false);
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}
