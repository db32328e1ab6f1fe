/**
 * A model of the files behind `node.state`. Its chunks cross the simulated links, and survive a
 * crash. It does not compress, and disk faults do not hit it.
 */
import {
  type ChunkLanding,
  type ChunkTransfer,
  type LandingEvent,
  STATE_LIMITS,
  type StateChunk,
  type StateManifest,
  type StateName,
  type StateStore,
} from '../../src/ports/group/shared-state.ts';
import type { BulkLink } from '../../src/ports/transport.ts';
import { type Completion, DwcpError, failed, outcomeOf, succeeded } from '../../src/util/errors.ts';
import { promised } from '../../src/util/promised.ts';
import { sha256 } from '../agents/group.ts';
import { PAGE_BYTES, SimMemory, SimPageSet, SimRegion } from '../hypervisor/memory.ts';
import type { SimHost } from '../world/host.ts';

const OPERATION_US = 500;
const EPOCH = 1;

interface Folder {
  /** The last complete version. */
  manifest: StateManifest | null;
  /** By hash. */
  readonly chunks: Map<string, Uint8Array>;
}

export class SimStateStore implements StateStore {
  readonly #host: SimHost;
  readonly #folders = new Map<string, Folder>();

  constructor(host: SimHost) {
    this.#host = host;
  }

  begin(manifest: StateManifest, done: Completion<readonly string[]>): void {
    this.#later(done, () => {
      const { chunks } = this.#made(manifest);
      return manifest.chunks.map(({ hash }) => hash).filter((hash) => chunks.has(hash));
    });
  }

  commit(manifest: StateManifest, done: Completion<void>): void {
    this.#later(done, () => this.#commit(manifest));
  }

  land(
    link: BulkLink,
    { state, chunk, transferId }: ChunkTransfer,
    listener: (event: LandingEvent) => void,
  ): ChunkLanding {
    const region = regionFor(chunk);
    const fail = (error: DwcpError): void => listener({ type: 'failed', error });
    const receiver = link.receivePages({ transferId, epoch: EPOCH, region }, ({ error }) =>
      fail(error),
    );
    this.#host.after(OPERATION_US, 'state', () => listener({ type: 'ready' }));
    const store = (): void => {
      const bytes = region.memory.bytes.subarray(0, chunk.storedBytes);
      if (sha256(bytes) !== chunk.hash) throw corrupt(state);
      this.#made(state).chunks.set(chunk.hash, bytes);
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
    region.memory.bytes.set(this.#folders.get(keyOf(state))?.chunks.get(chunk.hash) ?? []);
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

  write(state: StateName, bytes: Uint8Array): Promise<StateManifest> {
    return this.#promise(() => {
      const folder = this.#made(state);
      const chunks: StateChunk[] = [];
      for (let at = 0; at < bytes.length; at += STATE_LIMITS.chunkBytes) {
        const piece = new Uint8Array(bytes.subarray(at, at + STATE_LIMITS.chunkBytes));
        const hash = sha256(piece);
        folder.chunks.set(hash, piece);
        chunks.push({ hash, sizeBytes: piece.length, storedBytes: piece.length });
      }
      const manifest = { ...state, chunks };
      this.#commit(manifest);
      return manifest;
    });
  }

  read(state: StateName): Promise<Uint8Array | null> {
    return this.#promise(() => {
      const folder = this.#folders.get(keyOf(state));
      const pieces = folder?.manifest?.chunks.flatMap(({ hash }) => folder.chunks.get(hash) ?? []);
      return pieces === undefined ? null : Buffer.concat(pieces);
    });
  }

  list(): Promise<readonly StateManifest[]> {
    return this.#promise(() =>
      [...this.#folders.keys()].sort().flatMap((key) => this.#folders.get(key)?.manifest ?? []),
    );
  }

  remove(state: StateName): Promise<void> {
    return this.#promise(() => void this.#folders.delete(keyOf(state)));
  }

  clear(): Promise<void> {
    return this.#promise(() => this.#folders.clear());
  }

  settled(): Promise<void> {
    return this.#promise(() => {});
  }

  #commit(manifest: StateManifest): void {
    const folder = this.#made(manifest);
    const wanted = new Set(manifest.chunks.map(({ hash }) => hash));
    if ([...wanted].some((hash) => !folder.chunks.has(hash))) throw corrupt(manifest);
    const { origin, name, chunks } = manifest;
    folder.manifest = { origin, name, chunks };
    for (const hash of folder.chunks.keys()) if (!wanted.has(hash)) folder.chunks.delete(hash);
  }

  #made(state: StateName): Folder {
    const known = this.#folders.get(keyOf(state));
    if (known !== undefined) return known;
    if (this.#folders.size >= STATE_LIMITS.states) {
      const what = `${this.#host.name} is at its limit of ${STATE_LIMITS.states} shared states`;
      throw new DwcpError('ERR_DWCP_LIMIT', what, { hint: 'Remove one with state.remove().' });
    }
    const folder = { manifest: null, chunks: new Map() };
    this.#folders.set(keyOf(state), folder);
    return folder;
  }

  #later<T>(done: Completion<T>, work: () => T): void {
    this.#host.after(OPERATION_US, 'state', () => done(outcomeOf(work)));
  }

  #promise<T>(work: () => T): Promise<T> {
    return promised((done) => this.#later(done, work));
  }
}

function keyOf({ origin, name }: StateName): string {
  return `${origin}@${name}`;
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
