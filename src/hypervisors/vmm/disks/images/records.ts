/**
 * This host's records of migrated disks: one per image, in `disks/VM/` of the data directory. A
 * record is made durable before its image is written or left behind. Records distinguish dwcp's
 * images from foreign files, and stale images from current ones.
 */

import { createHash } from 'node:crypto';
import { mkdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { z } from 'zod';
import type {
  ImageRecord,
  ImageRecordStore,
  StoredRecord,
} from '../../../../ports/vmm/disk-images.ts';
import { identityOf, isDevice, syncPath } from '../../../image-files.ts';
import {
  ifPresent,
  listRecordFiles,
  type RecordRead,
  readRecordFile,
} from '../../../record-file.ts';

const schema = z.object({
  vm: z.string(),
  disk: z.string(),
  file: z.string(),
  format: z.string().default('raw'),
  sizeBytes: z.number(),
  state: z.enum(['arriving', 'here', 'left']),
  epoch: z.number(),
  migrationId: z.string(),
  writtenMs: z.number(),
  isReadOnly: z.boolean().optional(),
  isAbandoned: z.boolean().optional(),
  label: z.string().optional(),
  samples: z.string().optional(),
  writes: z.string().optional(),
  identity: z.string().nullish(),
});

const SUFFIX = '.json';

export class ImageRecords implements ImageRecordStore {
  readonly #directory: string;

  constructor(dataDir: string) {
    this.#directory = resolve(dataDir, 'disks');
  }

  /** The directory for a VM's image records. A VM's name is always a valid file name. */
  directoryOf(vm: string): string {
    return join(this.#directory, vm);
  }

  createDirectory(vm: string): void {
    if (mkdirSync(this.directoryOf(vm), { recursive: true, mode: 0o700 }) === undefined) return;
    for (const above of [this.#directory, dirname(this.#directory)]) syncPath(above);
  }

  all(): readonly StoredRecord[] {
    // One VM's damaged record must not stop the others.
    return listRecordFiles(this.#directory).flatMap((vm) => newestFirst(this.#examine(vm)));
  }

  /** Throws if a record is unreadable, because it may say that an image is out of date. */
  of(vm: string): readonly StoredRecord[] {
    const reads = this.#examine(vm);
    for (const read of reads) if (read.type === 'unreadable') throw read.error;
    return newestFirst(reads);
  }

  /** Throws unless every record of the VM can be read. */
  checked(vm: string): this {
    this.of(vm);
    return this;
  }

  #examine(vm: string): readonly RecordRead<StoredRecord>[] {
    const directory = this.directoryOf(vm);
    return listRecordFiles(directory)
      .filter((name) => name.endsWith(SUFFIX))
      .map((name) => join(directory, name))
      .map((path) => readRecordFile(path, (text) => parse(path, text)));
  }

  about(files: readonly string[], vm?: string): readonly StoredRecord[] {
    return among(vm === undefined ? this.all() : this.of(vm), files);
  }

  write(record: ImageRecord): void {
    const { vm, disk, file } = record;
    const directory = this.directoryOf(vm);
    const mark = createHash('sha256').update(file).digest('hex').slice(0, 8);
    const path = join(directory, `${disk}-${mark}${SUFFIX}`);
    this.createDirectory(vm);
    // A device number may change with a reboot, so a device is identified by its path.
    const identity = isDevice(file) ? null : identityOf(file);
    writeFileSync(`${path}.new`, JSON.stringify(schema.parse({ ...record, identity })), {
      mode: 0o600,
    });
    syncPath(`${path}.new`);
    renameSync(`${path}.new`, path);
    for (const older of this.about([file])) if (older.path !== path) rmSync(older.path);
    syncPath(directory);
  }

  remove(file: string): void {
    for (const { path } of this.about([file])) rmSync(path);
  }
}

function among(
  records: readonly StoredRecord[],
  files: readonly string[],
): readonly StoredRecord[] {
  if (records.length === 0) return [];
  const identities = new Set(files.map(identityOf));
  return records.filter(({ identity }) => identity !== null && identities.has(identity));
}

function parse(path: string, text: string): StoredRecord {
  const record = schema.parse(JSON.parse(text));
  return { ...record, path, identity: record.identity ?? identityOf(record.file) };
}

function newestFirst(reads: readonly RecordRead<StoredRecord>[]): readonly StoredRecord[] {
  return reads.flatMap((read) => ifPresent(read) ?? []).sort((a, b) => b.epoch - a.epoch);
}
