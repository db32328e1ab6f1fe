/** The records of saved memory. Each agent reads them once, so that no poll waits for the disk. */
import { join } from 'node:path';
import { z } from 'zod';
import type { MemoryFiles, SavedMemories, SavedMemory } from '../../ports/libvirt/saved-memory.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import { attempt } from '../../util/steps.ts';
import { listRecordFiles, readRecordFile, valueIfPresent } from '../host/record-file.ts';

const RECORD_ENDING = '.json';

const schema: z.ZodType<SavedMemory> = z.object({
  name: z.string(),
  uuid: z.string(),
  cluster: z.string(),
  epoch: z.number(),
  stage: z.enum(['saving', 'saved', 'restoring']),
  wasRunning: z.boolean(),
  definitionChecksum: z.number(),
  lastWriteMs: z.number().optional(),
});

export class SavedMemoryRecords implements SavedMemories {
  readonly #files: RecordFiles;
  readonly #memoryFiles: Pick<MemoryFiles, 'remove'>;
  readonly #directory: string;
  readonly #recordByName = new Map<string, SavedMemory>();

  constructor(files: RecordFiles, memoryFiles: Pick<MemoryFiles, 'remove'>, dataDir: string) {
    this.#files = files;
    this.#memoryFiles = memoryFiles;
    this.#directory = join(dataDir, 'saved-memory');
    const names = attempt(() => listRecordFiles(files, this.#directory));
    for (const name of names.ok ? names.value : [])
      if (name.endsWith(RECORD_ENDING)) this.#load(name.slice(0, -RECORD_ENDING.length));
  }

  list(): readonly SavedMemory[] {
    return [...this.#recordByName.values()].filter(({ stage }) => stage !== 'saving');
  }

  get(name: string): SavedMemory | null {
    return this.#recordByName.get(name) ?? null;
  }

  pathOf({ uuid }: Pick<SavedMemory, 'uuid'>): string {
    return join(this.#directory, `${uuid}.save`);
  }

  write(record: SavedMemory): void {
    this.#files.makeDirectory(this.#directory, 'durable');
    this.#files.write(this.#recordPathOf(record.uuid), JSON.stringify(record), 'durable');
    this.#recordByName.set(record.name, record);
  }

  discard(name: string): void {
    const record = this.get(name);
    if (record === null) return;
    this.#recordByName.delete(name);
    this.#delete(record.uuid);
  }

  #load(uuid: string): void {
    const parse = (text: string): SavedMemory => schema.parse(JSON.parse(text));
    const record = valueIfPresent(readRecordFile(this.#files, this.#recordPathOf(uuid), parse));
    if (record?.uuid !== uuid || record.stage === 'saving') this.#delete(uuid);
    else this.#recordByName.set(record.name, record);
  }

  /** The record goes last, because it is how the next agent finds the memory. */
  #delete(uuid: string): void {
    this.#memoryFiles.remove(this.pathOf({ uuid }), ({ ok }) => {
      const isSavedAgain = [...this.#recordByName.values()].some((each) => each.uuid === uuid);
      if (ok && !isSavedAgain) attempt(() => this.#files.remove(this.#recordPathOf(uuid)));
    });
  }

  #recordPathOf(uuid: string): string {
    return join(this.#directory, uuid + RECORD_ENDING);
  }
}
