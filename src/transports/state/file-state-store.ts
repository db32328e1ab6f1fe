/**
 * Stores shared states, which are named blobs that one host publishes to the others. Each is kept
 * as chunk files in a directory `ORIGIN@NAME`. Operations on whole states run one at a time.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import {
  type ChunkReceiveEvent,
  type ChunkReceiver,
  type ChunkTransfer,
  SHARED_STATE_LIMITS,
  type StateManifest,
  type StateName,
  type StateStore,
  type WrittenState,
} from '../../ports/group/shared-state.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { toStateStorageError } from './chunk-file.ts';
import { receiveChunkToFile, serveChunk } from './chunk-transfer.ts';
import { BulkStateDirectory, fallbackOnEnoent } from './state-directory.ts';

export class FileStateStore implements StateStore {
  readonly #root: string;
  readonly #runningTransfers = new Set<Promise<unknown>>();
  #queueTail: Promise<unknown> = Promise.resolve();

  /** `root` is created when the first state is stored. */
  constructor(root: string) {
    this.#root = root;
  }

  begin(manifest: StateManifest, done: Completion<readonly string[]>): void {
    completeFromPromise(
      () =>
        this.#runSerialized(async () =>
          (await this.#createStateDirectory(manifest)).begin(manifest.chunks),
        ),
      done,
    );
  }

  commit(manifest: StateManifest, done: Completion<void>): void {
    completeFromPromise(
      () => this.#runSerialized(() => this.#stateDirectory(manifest).commit(manifest.chunks)),
      done,
    );
  }

  receiveChunk(
    link: BulkLink,
    transfer: ChunkTransfer,
    listener: (event: ChunkReceiveEvent) => void,
  ): ChunkReceiver {
    return this.#trackTransfer(
      receiveChunkToFile(this.#pathOf(transfer), link, transfer, listener),
    );
  }

  serve(link: BulkLink, transfer: ChunkTransfer, done: Completion<void>): { close(): void } {
    const outgoingTransfer = this.#trackTransfer(
      serveChunk(this.#pathOf(transfer), link, transfer),
    );
    completeFromPromise(() => withStateStorageErrors(outgoingTransfer.ended), done);
    return outgoingTransfer;
  }

  async write(state: StateName, bytes: Uint8Array): Promise<WrittenState> {
    const directory = this.#stateDirectory(state);
    const chunks = this.#runSerialized(async () =>
      (await this.#createStateDirectory(state)).write(bytes),
    );
    const committed = this.#runSerialized(async () => {
      await directory.sync(await chunks);
      await directory.commit(await chunks);
    });
    return { manifest: { ...state, chunks: await chunks }, committed };
  }

  read(state: StateName): Promise<Uint8Array | null> {
    return this.#runSerialized(() => this.#stateDirectory(state).read());
  }

  list(): Promise<readonly StateManifest[]> {
    return this.#runSerialized(async () => {
      const manifests: StateManifest[] = [];
      for (const directory of await this.#stateDirectoryNames()) {
        const [origin = '', name = ''] = directory.split('@');
        const chunks = await this.#stateDirectory({ origin, name }).chunks();
        if (chunks !== null) manifests.push({ origin, name, chunks });
      }
      return manifests;
    });
  }

  remove(state: StateName): Promise<void> {
    return this.#runSerialized(() =>
      rm(this.#stateDirectory(state).path, { recursive: true, force: true }),
    );
  }

  clear(): Promise<void> {
    return this.#runSerialized(() => rm(this.#root, { recursive: true, force: true }));
  }

  async settled(): Promise<void> {
    await Promise.all([this.#queueTail, ...this.#runningTransfers]);
  }

  async #stateDirectoryNames(): Promise<readonly string[]> {
    return (await readdir(this.#root).catch(fallbackOnEnoent([]))).sort();
  }

  async #createStateDirectory(state: StateName): Promise<BulkStateDirectory> {
    const directory = this.#stateDirectory(state);
    const names = await this.#stateDirectoryNames();
    if (names.length >= SHARED_STATE_LIMITS.states && !names.includes(basename(directory.path))) {
      const what = `cannot store another shared state (named data that a program publishes to other hosts): ${this.#root} is at its limit of ${names.length} states: ${names.join(', ')}`;
      throw new DwcpError('ERR_DWCP_LIMIT', what, {
        hint: 'The calling program must first remove one with state.remove().',
        isRetryable: false,
      });
    }
    await mkdir(directory.path, { recursive: true, mode: 0o700 });
    return directory;
  }

  #stateDirectory({ origin, name }: StateName): BulkStateDirectory {
    return new BulkStateDirectory(join(this.#root, `${origin}@${name}`));
  }

  #pathOf({ state, chunk }: ChunkTransfer): string {
    return join(this.#stateDirectory(state).path, chunk.hash);
  }

  #trackTransfer<T extends { readonly ended: Promise<void> }>(transfer: T): T {
    const forget = (): void => void this.#runningTransfers.delete(settled);
    const settled = transfer.ended.then(forget, forget);
    this.#runningTransfers.add(settled);
    return transfer;
  }

  #runSerialized<T>(work: () => Promise<T>): Promise<T> {
    const result = withStateStorageErrors(this.#queueTail.then(work));
    this.#queueTail = result.catch(() => {});
    return result;
  }
}

function withStateStorageErrors<T>(work: Promise<T>): Promise<T> {
  return work.catch((error: unknown) => Promise.reject(toStateStorageError(error)));
}
