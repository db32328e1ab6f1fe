/**
 * The hash of a whole file: SHA-256 over the SHA-256 of each MiB, because Node hashes only whole
 * buffers on other threads. Definitions store it, and hosts of different releases compare it.
 */

import { createHash } from 'node:crypto';
import { constants } from 'node:fs';
import { hashBytes } from '../../../../native.ts';
import { type OpenFile, storage, withFile } from '../../../storage/storage.ts';

const CHUNK_BYTES = 2 ** 20;
/** The event loop hashes the digests of this many skipped chunks in about a millisecond. */
const SKIPPED_CHUNKS_MAX = 8_192;
/** Zeros that are no hole, as on a block device, are read this far before the next try to skip. */
const SKIP_RETRY_BYTES = 16 * CHUNK_BYTES;

/** Holes are not read, and hash like the zeros that they stand for. */
export function hashFile(file: string): Promise<string> {
  return withFile(file, constants.O_RDONLY, async (handle) => {
    const [chunk, zeros] = [Buffer.alloc(CHUNK_BYTES), Buffer.alloc(CHUNK_BYTES)];
    const [fileHash, zeroChunkHash] = [createHash('sha256'), await hashBytes(zeros)];
    let nextSkipOffset = 0;
    for (let offset = 0; ; ) {
      const bytes = await readChunk(handle, chunk, offset);
      offset += bytes.length;
      const isZeros = bytes.equals(zeros);
      fileHash.update(isZeros ? zeroChunkHash : await hashBytes(bytes));
      if (bytes.length < CHUNK_BYTES) return fileHash.digest('hex');
      if (!isZeros || offset < nextSkipOffset) continue;
      const holeChunks = Math.floor(
        ((await storage.skipHole(handle, offset)) - offset) / CHUNK_BYTES,
      );
      const skippedChunks = Math.min(holeChunks, SKIPPED_CHUNKS_MAX);
      fileHash.update(Buffer.alloc(skippedChunks * zeroChunkHash.length, zeroChunkHash));
      offset += skippedChunks * CHUNK_BYTES;
      if (skippedChunks === 0) nextSkipOffset = offset + SKIP_RETRY_BYTES;
    }
  });
}

/** Fills `chunk`, unless the file ends first, and resolves with the filled part. */
async function readChunk(handle: OpenFile, chunk: Buffer, offset: number): Promise<Buffer> {
  let filled = 0;
  for (let read = 1; read > 0 && filled < chunk.length; filled += read)
    read = (await storage.read(handle, offset + filled, chunk.length - filled)).copy(chunk, filled);
  return chunk.subarray(0, filled);
}
