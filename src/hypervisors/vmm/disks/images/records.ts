/**
 * This host's records of migrated disks: one per image, in `disks/VM/` of the data directory. A
 * record is made durable before its image is written or left behind. Records distinguish dwcp's
 * images from foreign files, and stale images from current ones.
 */

import { createHash } from 'node:crypto';
import { join, resolve } from 'node:path';
import { z } from 'zod';
import type { RecordFiles } from '../../../../ports/storage.ts';
import type {
  ImageFacts,
  ImageRecord,
  ImageRecordStore,
  StoredRecord,
} from '../../../../ports/vmm/disk-images.ts';
import { HOST_RECORDS } from '../../../host-records.ts';
import { certainIdentityOf, identityOf, isDevice } from '../../../image-files.ts';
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

export interface ImageRecordHost extends Pick<ImageFacts, 'identityOf' | 'isDevice'> {
  readonly files: RecordFiles;
}

const THIS_HOST: ImageRecordHost = { files: HOST_RECORDS, identityOf, isDevice };

export class ImageRecords implements ImageRecordStore {
  readonly #directory: string;
  readonly #host: ImageRecordHost;

  constructor(dataDir: string, host: ImageRecordHost = THIS_HOST) {
    this.#directory = resolve(dataDir, 'disks');
    this.#host = host;
  }

  /** For the checks before a VM runs: an image that cannot be examined may be a stale one. */
  static strict(dataDir: string): ImageRecords {
    return new ImageRecords(dataDir, { ...THIS_HOST, identityOf: certainIdentityOf });
  }

  /** The directory for a VM's image records. A VM's name is always a valid file name. */
  directoryOf(vm: string): string {
    return join(this.#directory, vm);
  }

  createDirectory(vm: string): void {
    this.#host.files.makeDirectory(this.directoryOf(vm), 'durable');
  }

  all(): readonly StoredRecord[] {
    // One VM's damaged record must not stop the others.
    return listRecordFiles(this.#host.files, this.#directory).flatMap((vm) =>
      newestFirst(this.#examine(vm)),
    );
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
    return listRecordFiles(this.#host.files, directory)
      .filter((name) => name.endsWith(SUFFIX))
      .map((name) => join(directory, name))
      .map((path) => readRecordFile(this.#host.files, path, (text) => this.#parse(path, text)));
  }

  #parse(path: string, text: string): StoredRecord {
    const record = schema.parse(JSON.parse(text));
    return { ...record, path, identity: record.identity ?? this.#host.identityOf(record.file) };
  }

  about(files: readonly string[], vm?: string): readonly StoredRecord[] {
    const records = vm === undefined ? this.all() : this.of(vm);
    if (records.length === 0) return [];
    const identities = new Set(files.map(this.#host.identityOf));
    return records.filter(({ identity }) => identity !== null && identities.has(identity));
  }

  write(record: ImageRecord): void {
    const { vm, disk, file } = record;
    const { files } = this.#host;
    const mark = createHash('sha256').update(file).digest('hex').slice(0, 8);
    const path = join(this.directoryOf(vm), `${disk}-${mark}${SUFFIX}`);
    this.createDirectory(vm);
    // A device number may change with a reboot, so a device is identified by its path.
    const identity = this.#host.isDevice(file) ? null : this.#host.identityOf(file);
    files.write(path, JSON.stringify(schema.parse({ ...record, identity })), 'durable');
    for (const older of this.about([file]))
      if (older.path !== path) files.remove(older.path, 'durable');
  }

  remove(file: string): void {
    for (const { path } of this.about([file])) this.#host.files.remove(path);
  }
}

function newestFirst(reads: readonly RecordRead<StoredRecord>[]): readonly StoredRecord[] {
  return reads.flatMap((read) => ifPresent(read) ?? []).sort((a, b) => b.epoch - a.epoch);
}
