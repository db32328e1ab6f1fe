/**
 * Every migration leaves its VM's UEFI variables and TPM state behind. This host notes their hashes,
 * so that it can later tell them from any other file at that path.
 */

import { subtle } from 'node:crypto';
import { join } from 'node:path';
import { z } from 'zod';
import type { ImageRecordStore } from '../../../ports/vmm/disk-images.ts';
import { attempt } from '../../../util/steps.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { storage } from '../../storage/storage.ts';
import { STATE_BYTES_MAX, stateFilePathsOf } from './firmware-state.ts';
import { COPY_SUFFIX } from './hook-state.ts';

const noteSchema = z.array(z.object({ file: z.string(), hash: z.string() }));

export class LeftState {
  readonly #records: ImageRecordStore;
  #lastWrite: Promise<void> = Promise.resolve();

  constructor(records: ImageRecordStore) {
    this.#records = records;
  }

  /**
   * Notes what the state at these paths holds now, and the hook's copies of it. It never fails: without
   * the note, the files only count as another VM's.
   */
  note(vm: string, listPaths: () => Promise<readonly string[]>): Promise<void> {
    const write = async (): Promise<void> => this.#write(vm, await listPaths());
    this.#lastWrite = this.#lastWrite.then(write).catch(() => {});
    return this.#lastWrite;
  }

  /** Whether the file is as this VM left it. */
  async has(vm: string, file: string): Promise<boolean> {
    await this.#lastWrite;
    const note = await this.#read(vm);
    const hash = await hashOf(file);
    // A note of 0.4.0 has nothing but the hashes.
    return hash !== null && note.includes(hash);
  }

  /** The files that are as this VM left them. */
  async unchangedFilesOf(vm: string): Promise<readonly string[]> {
    const files: string[] = [];
    for (const { file, hash } of await this.#entriesOf(vm))
      if ((await hashOf(file)) === hash) files.push(file);
    return files;
  }

  async #write(vm: string, paths: readonly string[]): Promise<void> {
    if (paths.length === 0) return;
    const entries = new Map((await this.#entriesOf(vm)).map(({ file, hash }) => [file, hash]));
    const files = paths.flatMap((path) => [path, path + COPY_SUFFIX]).flatMap(stateFilePathsOf);
    for (const file of files) {
      const hash = await hashOf(file);
      if (hash === null) entries.delete(file);
      else entries.set(file, hash);
    }
    const note = JSON.stringify([...entries].map(([file, hash]) => ({ file, hash })));
    this.#records.createDirectory(vm);
    await storage.remove(this.#pathOf(vm));
    await storage.createFile(this.#pathOf(vm), note, 0o600);
  }

  async #entriesOf(vm: string): Promise<z.infer<typeof noteSchema>> {
    const note = await this.#read(vm);
    const entries = attempt(() => noteSchema.parse(JSON.parse(note)));
    return entries.ok ? entries.value : [];
  }

  async #read(vm: string): Promise<string> {
    return String((await storage.readFile(this.#pathOf(vm)).catch(nullIfAbsentOrDenied)) ?? '');
  }

  #pathOf(vm: string): string {
    return join(this.#records.directoryOf(vm), 'left-state');
  }
}

async function hashOf(file: string): Promise<string | null> {
  const status = await storage.statIfPresent(file);
  if (!status?.isFile() || status.size > STATE_BYTES_MAX) return null;
  const input = Buffer.concat([Buffer.from(`${file}\0`), await storage.readFile(file)]);
  return Buffer.from(await subtle.digest('SHA-256', input)).toString('hex');
}
