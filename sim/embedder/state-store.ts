/**
 * A model of the files behind `node.state`. Its chunks cross the simulated links, and survive a
 * crash. It does not compress, and disk faults do not hit it.
 */

import {
  type ChunkReceiveEvent,
  type ChunkReceiver,
  type ChunkTransfer,
  SHARED_STATE_LIMITS,
  type StateChunk,
  type StateManifest,
  type StateName,
  type StateStore,
  type WrittenState,
} from '../../src/ports/group/shared-state.ts';
import type { BulkLink } from '../../src/ports/transport.ts';
import { keyOf } from '../../src/protocols/sync/state/types.ts';
import { type Completion, DwcpError, failed, outcomeOf, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { toPromise } from '../../src/util/promised.ts';
import { SimMemory, SimPageSet, SimRegion } from '../hypervisor/memory.ts';
import { sha256 } from '../pbft/signing.ts';
import type { SimHost } from '../world/world.ts';

const OPERATION_US = 500;
const EPOCH = 1;

interface StoredDirectory {
  /** The last complete version. */
  manifest: StateManifest | null;
  /** By hash. */
  readonly chunks: Map<string, Uint8Array>;
}

export class SimStateStore implements StateStore {
  readonly #host: SimHost;
  readonly #directories = new Map<string, StoredDirectory>();

  constructor(host: SimHost) {
    this.#host = host;
  }

  begin(manifest: StateManifest, done: Completion<readonly string[]>): void {
    this.#later(done, () => {
      const { chunks } = this.#ensureDirectory(manifest);
      return manifest.chunks.map(({ hash }) => hash).filter((hash) => chunks.has(hash));
    });
  }

  commit(manifest: StateManifest, done: Completion<void>): void {
    this.#later(done, () => this.#commit(manifest));
  }

  receiveChunk(
    link: BulkLink,
    { state, chunk, transferId }: ChunkTransfer,
    listener: (event: ChunkReceiveEvent) => void,
  ): ChunkReceiver {
    const region = regionFor(chunk);
    const fail = (error: DwcpError): void => listener({ type: 'failed', error });
    const receiver = link.receivePages({ transferId, epoch: EPOCH, region }, ({ error }) =>
      fail(error),
    );
    this.#host.after(OPERATION_US, 'state', () => listener({ type: 'ready' }));
    const store = (): void => {
      const bytes = region.memory.bytes.subarray(0, chunk.storedBytes);
      if (sha256(bytes) !== chunk.hash) throw corrupt(state);
      this.#ensureDirectory(state).chunks.set(chunk.hash, bytes);
    };
    const verify = (): void => {
      receiver.close();
      this.#later(
        (stored) => (stored.ok ? listener({ type: 'verified' }) : fail(stored.error)),
        store,
      );
    };
    return { verify, close: () => receiver.close() };
  }

  serve(
    link: BulkLink,
    { state, chunk, transferId }: ChunkTransfer,
    done: Completion<void>,
  ): { close(): void } {
    const region = regionFor(chunk);
    region.memory.bytes.set(this.#directories.get(keyOf(state))?.chunks.get(chunk.hash) ?? []);
    let isOver = false;
    const end = (error: DwcpError | null): void => {
      if (isOver) return;
      isOver = true;
      sender.close();
      this.#host.after(0, 'state', () =>
        done(error === null ? succeeded(undefined) : failed(error)),
      );
    };
    const sender = link.sendPages({ transferId, epoch: EPOCH, region }, (event) =>
      end(event.type === 'failed' ? event.error : null),
    );
    const pages = new SimPageSet(region.memory.pageCount);
    pages.addAll();
    sender.send(pages);
    return { close: () => end(new DwcpError('ERR_DWCP_CLOSED', 'the transfer was cancelled')) };
  }

  write(state: StateName, bytes: Uint8Array): Promise<WrittenState> {
    return this.#promise(() => {
      const directory = this.#ensureDirectory(state);
      const chunks: StateChunk[] = [];
      for (let at = 0; at < bytes.length; at += SHARED_STATE_LIMITS.chunkBytes) {
        const piece = new Uint8Array(bytes.subarray(at, at + SHARED_STATE_LIMITS.chunkBytes));
        const hash = sha256(piece);
        directory.chunks.set(hash, piece);
        chunks.push({ hash, sizeBytes: piece.length, storedBytes: piece.length });
      }
      const manifest = { ...state, chunks };
      this.#commit(manifest);
      return { manifest, committed: Promise.resolve() };
    });
  }

  read(state: StateName): Promise<Uint8Array | null> {
    return this.#promise(() => {
      const directory = this.#directories.get(keyOf(state));
      const pieces = directory?.manifest?.chunks.flatMap(
        ({ hash }) => directory.chunks.get(hash) ?? [],
      );
      return pieces === undefined ? null : Buffer.concat(pieces);
    });
  }

  list(): Promise<readonly StateManifest[]> {
    return this.#promise(() =>
      [...this.#directories.keys()]
        .sort()
        .flatMap((key) => this.#directories.get(key)?.manifest ?? []),
    );
  }

  remove(state: StateName): Promise<void> {
    return this.#promise(() => void this.#directories.delete(keyOf(state)));
  }

  clear(): Promise<void> {
    return this.#promise(() => this.#directories.clear());
  }

  settled(): Promise<void> {
    return this.#promise(() => {});
  }

  #commit(manifest: StateManifest): void {
    const directory = this.#ensureDirectory(manifest);
    const wanted = new Set(manifest.chunks.map(({ hash }) => hash));
    if ([...wanted].some((hash) => !directory.chunks.has(hash))) throw corrupt(manifest);
    const { origin, name, chunks } = manifest;
    directory.manifest = { origin, name, chunks };
    for (const hash of directory.chunks.keys())
      if (!wanted.has(hash)) directory.chunks.delete(hash);
  }

  #ensureDirectory(state: StateName): StoredDirectory {
    const known = this.#directories.get(keyOf(state));
    if (known !== undefined) return known;
    if (this.#directories.size >= SHARED_STATE_LIMITS.states) {
      const what = `${this.#host.name} is at its limit of ${SHARED_STATE_LIMITS.states} shared states`;
      throw new DwcpError('ERR_DWCP_LIMIT', what, { hint: 'Remove one with state.remove().' });
    }
    const directory = { manifest: null, chunks: new Map() };
    this.#directories.set(keyOf(state), directory);
    return directory;
  }

  #later<T>(done: Completion<T>, work: () => T): void {
    this.#host.after(OPERATION_US, 'state', () => done(outcomeOf(work)));
  }

  #promise<T>(work: () => T): Promise<T> {
    return toPromise((done) => this.#later(done, work));
  }
}

function regionFor({ storedBytes }: StateChunk): SimRegion {
  return new SimRegion(new SimMemory(Math.ceil(storedBytes / PAGE_BYTES)));
}

function corrupt(state: StateName): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `a part of the state ${keyOf(state)} is damaged or missing`,
    {
      hint: 'Publish it again.',
    },
  );
}
