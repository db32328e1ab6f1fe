/** Changes to a page that leave its CRC32C as it is, like those of any record that ends with its own CRC. */
import assert from 'node:assert/strict';
import { readSync, writeSync } from 'node:fs';
import { pageKernels } from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { fc } from './fast-check.ts';

/** A page's checksum consists of one CRC per half, so a record must lie within one half. */
const HALF_BYTES = PAGE_BYTES / 2;
const CRC_BYTES = 4;
const RECORD_BYTES_MAX = 64;

export interface HiddenChange {
  readonly offset: number;
  /** XORed onto the page. Never all zeros. */
  readonly bytes: Uint8Array;
}

export const hiddenChanges: fc.Arbitrary<HiddenChange> = fc
  .record({
    half: fc.constantFrom(0, HALF_BYTES),
    offset: fc.nat(HALF_BYTES - RECORD_BYTES_MAX - CRC_BYTES),
    bytes: fc.uint8Array({ min: 1, minLength: 1, maxLength: RECORD_BYTES_MAX }),
  })
  .map(({ half, offset, bytes }) => ({ offset: half + offset, bytes }));

/** A copy of `page` with other contents and the same CRC. */
export function changed(page: Uint8Array, { offset, bytes }: HiddenChange): Buffer {
  const record = Buffer.concat([bytes, Buffer.alloc(CRC_BYTES)]);
  // Without its initial and final inversion the CRC is linear, and the CRC of data followed by its
  // own CRC is zero.
  record.writeUInt32LE(~pageKernels.crc32c(0xffffffff, bytes, false) >>> 0, bytes.length);
  const result = Buffer.from(page);
  for (const [at, byte] of record.entries()) {
    result.writeUInt8(result.readUInt8(offset + at) ^ byte, offset + at);
  }
  assert.equal(pageKernels.crcOfPage(result, false), pageKernels.crcOfPage(page, false));
  assert.ok(!result.equals(page));
  return result;
}

/** Applies the change to a page of an open file. */
export function changeInFile(fd: number, page: number, change: HiddenChange): void {
  const bytes = Buffer.alloc(PAGE_BYTES);
  readSync(fd, bytes, 0, PAGE_BYTES, page * PAGE_BYTES);
  writeSync(fd, changed(bytes, change), 0, PAGE_BYTES, page * PAGE_BYTES);
}
