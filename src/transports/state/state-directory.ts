/**
 * Stores one named byte array that hosts share: a file for each chunk, named by its hash, and a
 * manifest that lists the chunks of the last complete version. Readers see a new version only when
 * its manifest is renamed into place.
 */

import { readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { syncPaths } from '../../native.ts';
import { SHARED_STATE_LIMITS, type StateChunk } from '../../ports/group/shared-state.ts';
import { DwcpError } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import {
  chunkListSchema,
  packChunk,
  paddedBytes,
  unpackChunk,
  verifyChunk,
  withFile,
} from './chunk-file.ts';

const MANIFEST_FILE = 'manifest.json';
/**
 * How many chunk files are processed concurrently. libuv has four threads, and one must stay free
 * for the replicated log's disk writes.
 */
const CONCURRENT_FILES_MAX = 3;

export class BulkStateDirectory {
  readonly path: string;

  constructor(path: string) {
    this.path = path;
  }

  /** The chunks of the last complete version, or null if there is none. */
  async chunks(): Promise<readonly StateChunk[] | null> {
    const text = await readFile(join(this.path, MANIFEST_FILE), 'utf8').catch(
      fallbackOnEnoent(null),
    );
    if (text === null) return null;
    const chunks = chunkListSchema.safeParse(readJson(text)).data;
    if (chunks === undefined) throw this.#damagedStateError(MANIFEST_FILE);
    return chunks;
  }

  /** Removes the leftovers of earlier attempts, and resolves with the hashes of the chunks already stored. */
  async begin(chunks: readonly StateChunk[]): Promise<readonly string[]> {
    const whole = await this.chunks().catch(() => null);
    const names = await this.#removeChunksExcept([...(whole ?? []), ...chunks]);
    const presentChunks = chunks.filter(({ hash }) => names.has(hash));
    return (
      await mapConcurrently(presentChunks, async (chunk) =>
        (await this.#isIntact(chunk)) ? [chunk.hash] : [],
      )
    ).flat();
  }

  async commit(chunks: readonly StateChunk[]): Promise<void> {
    const names = new Set(await readdir(this.path));
    const missingChunk = chunks.find(({ hash }) => !names.has(hash));
    if (missingChunk !== undefined) throw this.#damagedStateError(missingChunk.hash);
    const manifestPath = join(this.path, MANIFEST_FILE);
    await writeFile(`${manifestPath}.new`, JSON.stringify(chunks), { mode: 0o600 });
    await syncPaths([`${manifestPath}.new`, this.path]);
    await rename(`${manifestPath}.new`, manifestPath);
    await syncPaths([this.path, dirname(this.path), dirname(dirname(this.path))]);
    await this.#removeChunksExcept(chunks);
  }

  /** The chunks can then be served. They need `sync` before `commit`. */
  async write(bytes: Uint8Array): Promise<readonly StateChunk[]> {
    const { chunkBytes } = SHARED_STATE_LIMITS;
    const offsets = Array.from(
      { length: Math.ceil(bytes.length / chunkBytes) },
      (_, at) => at * chunkBytes,
    );
    const names = new Set(await readdir(this.path));
    return mapConcurrently(offsets, async (offset) => {
      const { chunk, stored } = await packChunk(bytes.subarray(offset, offset + chunkBytes));
      if (names.has(chunk.hash) && (await this.#isIntact(chunk))) return chunk;
      const temporaryPath = join(this.path, `${offset}.new`);
      await withFile(temporaryPath, 'w', async (file) => {
        await file.writeFile(stored);
        if (paddedBytes(chunk) > stored.length) await file.truncate(paddedBytes(chunk));
      });
      await rename(temporaryPath, join(this.path, chunk.hash));
      names.add(chunk.hash);
      return chunk;
    });
  }

  /** A few at a time, so that the log's next write does not wait behind all of them. */
  async sync(chunks: readonly StateChunk[]): Promise<void> {
    try {
      await mapConcurrently(chunks, ({ hash }) => syncPaths([join(this.path, hash)]));
    } catch (error) {
      // After a failed sync, a chunk looks intact in the page cache and its next sync succeeds.
      await this.#removeChunksExcept((await this.chunks().catch(() => null)) ?? []);
      throw error;
    }
  }

  async read(): Promise<Uint8Array | null> {
    const chunks = await this.chunks();
    if (chunks === null) return null;
    let sizeBytes = 0;
    const chunkOffsets = chunks.map((chunk) => {
      sizeBytes += chunk.sizeBytes;
      return { chunk, offset: sizeBytes - chunk.sizeBytes };
    });
    const whole = Buffer.alloc(sizeBytes);
    // Each chunk is copied as it comes, because one copy of all would hold up the event loop.
    await mapConcurrently(chunkOffsets, async ({ chunk, offset }) => {
      const copy = async (stored: Buffer): Promise<void> => {
        const bytes = await unpackChunk(chunk, stored);
        if (bytes === null) throw this.#damagedStateError(chunk.hash);
        whole.set(bytes, offset);
      };
      if (!(await this.#isIntact(chunk, copy))) throw this.#damagedStateError(chunk.hash);
    });
    return whole;
  }

  #isIntact(chunk: StateChunk, use?: (stored: Buffer) => Promise<void>): Promise<boolean> {
    return withFile(join(this.path, chunk.hash), 'r', (file) =>
      verifyChunk(file, chunk, use),
    ).catch(fallbackOnEnoent(false));
  }

  /**
   * Deletes all files but the manifest and these chunks. Resolves with the names of the remaining
   * files.
   */
  async #removeChunksExcept(chunks: readonly StateChunk[]): Promise<ReadonlySet<string>> {
    const namesToKeep = new Set([MANIFEST_FILE, ...chunks.map(({ hash }) => hash)]);
    const names = await readdir(this.path);
    await mapConcurrently(
      names.filter((name) => !namesToKeep.has(name)),
      (name) => rm(join(this.path, name), { force: true }),
    );
    return new Set(names.filter((name) => namesToKeep.has(name)));
  }

  #damagedStateError(name: string): DwcpError {
    const hint =
      'Publish the data again on the host that it came from: only the damaged parts are sent.';
    return new DwcpError(
      'ERR_DWCP_CORRUPT',
      `cannot read this host's copy of data that another host published: the file ${join(this.path, name)} is damaged or missing`,
      {
        hint,
      },
    );
  }
}

export function fallbackOnEnoent<T>(fallback: T): (error: NodeJS.ErrnoException) => T {
  return (error) => {
    if (error.code !== 'ENOENT') throw error;
    return fallback;
  };
}

/**
 * Maps the items with bounded concurrency, keeping their order. It rejects only after all work has
 * stopped.
 */
async function mapConcurrently<T, R>(
  items: readonly T[],
  work: (item: T) => Promise<R>,
): Promise<R[]> {
  const results: R[] = [];
  const remainingItems = items.entries();
  const workers = Array.from({ length: CONCURRENT_FILES_MAX }, async () => {
    for (const [at, item] of remainingItems) results[at] = await work(item);
  });
  await Promise.allSettled(workers);
  await Promise.all(workers);
  return results;
}
