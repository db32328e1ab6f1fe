/**
 * Stores shared states, which are named blobs that one host publishes to the others. Each is kept
 * as chunk files in a directory `ORIGIN@NAME`. Operations on whole states run one at a time.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import {
  type ChunkLanding,
  type ChunkTransfer,
  type LandingEvent,
  STATE_LIMITS,
  type StateManifest,
  type StateName,
  type StateStore,
} from '../../ports/group/shared-state.ts';
import type { BulkLink } from '../../ports/transport.ts';
import { type Completion, DwcpError } from '../../util/errors.ts';
import { complete } from '../../util/promised.ts';
import { shelfError } from './chunk-file.ts';
import { landChunk, serveChunk } from './chunk-transfer.ts';
import { ifMissing, StateFolder } from './state-folder.ts';

export class FileShelf implements StateStore {
  readonly #root: string;
  readonly #transfers = new Set<Promise<unknown>>();
  #last: Promise<unknown> = Promise.resolve();

  /** `root` is created when the first state is stored. */
  constructor(root: string) {
    this.#root = root;
  }

  begin(manifest: StateManifest, done: Completion<readonly string[]>): void {
    complete(
      () => this.#inTurn(async () => (await this.#made(manifest)).begin(manifest.chunks)),
      done,
    );
  }

  commit(manifest: StateManifest, done: Completion<void>): void {
    complete(() => this.#inTurn(() => this.#folder(manifest).commit(manifest.chunks)), done);
  }

  land(
    link: BulkLink,
    transfer: ChunkTransfer,
    listener: (event: LandingEvent) => void,
  ): ChunkLanding {
    return this.#tracked(landChunk(this.#pathOf(transfer), link, transfer, listener));
  }

  serve(link: BulkLink, transfer: ChunkTransfer, done: Completion<void>): { close(): void } {
    const serving = this.#tracked(serveChunk(this.#pathOf(transfer), link, transfer));
    complete(() => coded(serving.ended), done);
    return serving;
  }

  write(state: StateName, bytes: Uint8Array): Promise<StateManifest> {
    return this.#inTurn(async () => ({
      ...state,
      chunks: await (await this.#made(state)).write(bytes),
    }));
  }

  read(state: StateName): Promise<Uint8Array | null> {
    return this.#inTurn(() => this.#folder(state).read());
  }

  list(): Promise<readonly StateManifest[]> {
    return this.#inTurn(async () => {
      const manifests: StateManifest[] = [];
      for (const folder of await this.#names()) {
        const [origin = '', name = ''] = folder.split('@');
        const chunks = await this.#folder({ origin, name }).chunks();
        if (chunks !== null) manifests.push({ origin, name, chunks });
      }
      return manifests;
    });
  }

  remove(state: StateName): Promise<void> {
    return this.#inTurn(() => rm(this.#folder(state).path, { recursive: true, force: true }));
  }

  clear(): Promise<void> {
    return this.#inTurn(() => rm(this.#root, { recursive: true, force: true }));
  }

  async settled(): Promise<void> {
    await Promise.all([this.#last, ...this.#transfers]);
  }

  async #names(): Promise<readonly string[]> {
    return (await readdir(this.#root).catch(ifMissing([]))).sort();
  }

  async #made(state: StateName): Promise<StateFolder> {
    const folder = this.#folder(state);
    const names = await this.#names();
    if (names.length >= STATE_LIMITS.states && !names.includes(basename(folder.path))) {
      const what = `cannot store another shared state (named data that a program publishes to other hosts): ${this.#root} is at its limit of ${names.length} states: ${names.join(', ')}`;
      throw new DwcpError('ERR_DWCP_LIMIT', what, {
        hint: 'The calling program must first remove one with state.remove().',
        isRetryable: false,
      });
    }
    await mkdir(folder.path, { recursive: true, mode: 0o700 });
    return folder;
  }

  #folder({ origin, name }: StateName): StateFolder {
    return new StateFolder(join(this.#root, `${origin}@${name}`));
  }

  #pathOf({ state, chunk }: ChunkTransfer): string {
    return join(this.#folder(state).path, chunk.hash);
  }

  #tracked<T extends { readonly ended: Promise<void> }>(transfer: T): T {
    const forget = (): void => void this.#transfers.delete(settled);
    const settled = transfer.ended.then(forget, forget);
    this.#transfers.add(settled);
    return transfer;
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = coded(this.#last.then(work));
    this.#last = result.catch(() => {});
    return result;
  }
}

function coded<T>(work: Promise<T>): Promise<T> {
  return work.catch((error: unknown) => Promise.reject(shelfError(error)));
}
