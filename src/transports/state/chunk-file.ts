/**
 * Stores one chunk of the data that hosts share with each other as a file. The file is padded to
 * whole pages so that the native transfer code can map it. Hashing, LZ4 and disk I/O run on other
 * threads.
 */

import { closeSync, open as openDescriptor } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { promisify } from 'node:util';
import { z } from 'zod';
import { hashBytes } from '../../native.ts';
import { SHARED_STATE_LIMITS, type StateChunk } from '../../ports/group/shared-state.ts';
import { DwcpError } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';

const COMPRESSION_SAMPLE_BYTES = 16_384;
/**
 * A chunk is stored compressed only if it shrinks to this fraction. A smaller gain is not worth
 * decompressing at every read.
 */
const COMPRESSED_SIZE_RATIO_MAX = 0.75;

let lz4: Promise<typeof import('lz4-napi')> | undefined;

/** Each `import` resolves the package's path again. */
function loadLz4(): NonNullable<typeof lz4> {
  lz4 ??= import('lz4-napi');
  return lz4;
}

export function paddedBytes({ storedBytes }: StateChunk): number {
  return Math.ceil(storedBytes / PAGE_BYTES) * PAGE_BYTES;
}

const chunkSchema = z
  .object({
    hash: z.string().regex(/^[0-9a-f]{64}$/),
    sizeBytes: z.number().max(SHARED_STATE_LIMITS.chunkBytes),
    storedBytes: z.number().positive(),
  })
  .refine(({ storedBytes, sizeBytes }) => storedBytes <= sizeBytes);

/** A chunk list from a peer or the disk is validated, because each hash becomes a file name. */
export const chunkListSchema = z.array(chunkSchema).max(SHARED_STATE_LIMITS.chunks);

/**
 * Prepares a chunk for storage: compresses it if a sample compresses well, and hashes the result.
 * Only the publishing host does this; the others transfer and store the compressed bytes.
 */
export async function packChunk(
  bytes: Uint8Array,
): Promise<{ chunk: StateChunk; stored: Uint8Array }> {
  const stored =
    ((await compressIfSmaller(bytes.subarray(0, COMPRESSION_SAMPLE_BYTES))) &&
      (await compressIfSmaller(bytes))) ??
    bytes;
  return {
    stored,
    chunk: { hash: await hashOf(stored), sizeBytes: bytes.length, storedBytes: stored.length },
  };
}

async function compressIfSmaller(bytes: Uint8Array): Promise<Uint8Array | null> {
  const { compress } = await loadLz4();
  const packed = await compress(bytes);
  return packed.length <= COMPRESSED_SIZE_RATIO_MAX * bytes.length ? packed : null;
}

/** Decompresses a stored chunk if necessary. Null if the result does not have the chunk's size. */
export async function unpackChunk(
  { sizeBytes }: StateChunk,
  stored: Buffer,
): Promise<Uint8Array | null> {
  if (stored.length === sizeBytes) return stored;
  // Check the size prefix first, because the library allocates whatever the first four bytes say.
  if (stored.length < 4 || stored.readUInt32LE() !== sizeBytes) return null;
  const { uncompress } = await loadLz4();
  const bytes = await uncompress(stored).catch(() => null);
  return bytes?.length === sizeBytes ? bytes : null;
}

/** A new buffer for each chunk would have V8 spend as long on full collections as the transfer takes. */
const spareBuffers: WeakRef<Buffer>[] = [];

/**
 * Whether the file matches the chunk's size and hash. If so, `use` gets the stored bytes, and must not
 * keep them.
 */
export async function verifyChunk(
  file: FileHandle,
  chunk: StateChunk,
  use?: (stored: Buffer) => Promise<void>,
): Promise<boolean> {
  const buffer = spareBuffers.pop()?.deref() ?? Buffer.allocUnsafe(SHARED_STATE_LIMITS.chunkBytes);
  const { bytesRead } = await file.read(buffer, 0, paddedBytes(chunk), 0);
  const stored = buffer.subarray(0, chunk.storedBytes);
  const isIntact = bytesRead === paddedBytes(chunk) && (await hashOf(stored)) === chunk.hash;
  if (isIntact) await use?.(stored);
  spareBuffers.push(new WeakRef(buffer));
  return isIntact;
}

async function hashOf(bytes: Uint8Array): Promise<string> {
  return (await hashBytes(bytes)).toString('hex');
}

/** For native code that duplicates the descriptor. Closing this one then never waits for the disk. */
export async function withDescriptor<T>(
  path: string,
  flags: string,
  duplicate: (fd: number) => T,
): Promise<T> {
  const fd = await promisify(openDescriptor)(path, flags, 0o600);
  try {
    return duplicate(fd);
  } finally {
    closeSync(fd);
  }
}

export async function withFile<T>(
  path: string,
  flags: string,
  use: (file: FileHandle) => Promise<T>,
): Promise<T> {
  const file = await open(path, flags, 0o600);
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

/** Wraps an error as `ERR_DWCP_STORAGE`, unless it is already a `DwcpError`. */
export function toStateStorageError(cause: unknown): DwcpError {
  if (cause instanceof DwcpError) return cause;
  const { message, code: errno = 'error' } = cause as NodeJS.ErrnoException;
  const hint = 'Check the free space and the permissions of the data directory.';
  return new DwcpError(
    'ERR_DWCP_STORAGE',
    `${message}, on a file of the data that an application shares between hosts`,
    { cause, errno, hint },
  );
}
