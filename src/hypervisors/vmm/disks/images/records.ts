/**
 * This host's records of migrated disks: one per image, in `disks/VM/` of the data directory. A
 * record is made durable before its image is written or left behind. Records distinguish dwcp's
 * images from foreign files, and stale images from current ones.
 */

import { createHash } from 'node:crypto';
import { dirname, join, resolve } from 'node:path';
import { z } from 'zod';
import type { RecordFiles } from '../../../../ports/storage.ts';
import type { Closable } from '../../../../ports/vmm/disk-host.ts';
import {
  DEVICE_IDENTITY_PREFIX,
  type IdentifiedImageRecord,
  type ImageFileQueries,
  type ImageRecord,
  type ImageRecordStore,
  type RecordedImages,
  type StoredImageRecord,
} from '../../../../ports/vmm/disk-images.ts';
import { type Completion, succeeded } from '../../../../util/errors.ts';
import { attempt } from '../../../../util/steps.ts';
import {
  listRecordFiles,
  type RecordRead,
  readRecordFile,
  valueIfPresent,
} from '../../../host/record-file.ts';
import { REAL_RECORD_FILES } from '../../../host/records.ts';
import { type RecordIndex, sharedRecordIndex } from './record-index.ts';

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

const RECORD_SUFFIX = '.json';
/** Follows the path of a record whose new content is not durable yet. */
export const STAGED_SUFFIX = '.staged';

export interface ImageRecordHost {
  readonly files: RecordFiles;
  indexOf(directory: string): RecordIndex;
}

const REAL_IMAGE_RECORD_HOST: ImageRecordHost = {
  files: REAL_RECORD_FILES,

  indexOf: sharedRecordIndex,
};

export class ImageRecords implements ImageRecordStore {
  readonly #directory: string;
  readonly #host: ImageRecordHost;

  constructor(dataDir: string, host: ImageRecordHost = REAL_IMAGE_RECORD_HOST) {
    this.#directory = resolve(dataDir, 'disks');
    this.#host = host;
  }

  get #index(): RecordIndex {
    return this.#host.indexOf(this.#directory);
  }

  /** For an agent that starts, so that no migration has to. Each search retries what fails here. */
  static buildIndex(dataDir: string): void {
    const records = new ImageRecords(dataDir);
    records.#index.indexedVms.clear();
    records.#index.imageByRecordPath.clear();
    attempt(() => records.#indexNewRecords());
  }

  /** Lets searches also find records that were put into a known VM's directory by hand. */
  indexRecordsAddedByHand(): void {
    this.#index.indexedVms.clear();
  }

  /** The directory for a VM's image records. A VM's name is always a valid file name. */
  directoryOf(vm: string): string {
    return join(this.#directory, vm);
  }

  createDirectory(vm: string): void {
    this.#host.files.makeDirectory(this.directoryOf(vm), 'durable');
  }

  prepare(vm: string, done: Completion<void>): void {
    this.#host.files.makeDirectory(this.directoryOf(vm));
    this.#indexNewRecords();
    // Also if the directory was there: its creator may not have lived to sync it.
    this.#host.files.sync([this.#directory, dirname(this.#directory)], done);
  }

  /** The VMs that have a directory. */
  vms(): readonly string[] {
    return listRecordFiles(this.#host.files, this.#directory);
  }

  all(): readonly StoredImageRecord[] {
    // One VM's damaged record must not stop the others.
    return this.vms().flatMap((vm) => newestFirst(this.#readRecordsOf(vm)));
  }

  /** Throws if a record is unreadable, because it may say that an image is out of date. */
  of(vm: string): readonly StoredImageRecord[] {
    const reads = this.#readRecordsOf(vm);
    for (const read of reads) if (read.type === 'unreadable') throw read.error;
    return newestFirst(reads);
  }

  /** Throws unless every record of the VM can be read. */
  requireReadable(vm: string): void {
    this.of(vm);
  }

  #readRecordsOf(vm: string): readonly RecordRead<StoredImageRecord>[] {
    return this.#recordPathsOf(vm).map((path) => this.#read(path));
  }

  #recordPathsOf(vm: string): readonly string[] {
    const directory = this.directoryOf(vm);
    return listRecordFiles(this.#host.files, directory)
      .filter((name) => name.endsWith(RECORD_SUFFIX))
      .map((name) => join(directory, name));
  }

  #read(path: string): RecordRead<StoredImageRecord> {
    const { imageByRecordPath } = this.#index;
    const read = readRecordFile(this.#host.files, path, (text) => {
      const { identity = null, ...record } = schema.parse(JSON.parse(text));
      imageByRecordPath.set(path, { file: record.file, identity });
      return { ...record, path, identity: identity };
    });
    if (read.type === 'absent') imageByRecordPath.delete(path);
    if (read.type === 'unreadable') imageByRecordPath.set(path, null);
    return read;
  }

  #indexNewRecords(): void {
    const { indexedVms, imageByRecordPath } = this.#index;
    for (const vm of this.vms()) {
      if (indexedVms.has(vm)) continue;
      for (const path of this.#recordPathsOf(vm))
        if (!imageByRecordPath.has(path)) this.#read(path);
      indexedVms.add(vm);
    }
  }

  seenThrough({ identityOf }: Pick<ImageFileQueries, 'identityOf'>): RecordedImages {
    return {
      directoryOf: (vm) => this.directoryOf(vm),
      all: () => this.all(),
      of: (vm) => this.of(vm),
      recordsOfFiles: (files, vm) => this.#recordsOfFiles(identityOf, files, vm),
      identify: (record) => {
        const identity = identityOf(record.file);
        const supersededPaths = this.#recordsOfFiles(identityOf, [record.file]).map(
          ({ path }) => path,
        );
        // A device number may change with a reboot, so a device is identified by its path.
        const isDevice = identity?.startsWith(DEVICE_IDENTITY_PREFIX);
        return { ...record, identity: isDevice ? null : identity, supersededPaths };
      },
    };
  }

  #recordsOfFiles(
    identityOf: ImageFileQueries['identityOf'],
    files: readonly string[],
    vm?: string,
  ): readonly StoredImageRecord[] {
    if (vm === undefined) this.#indexNewRecords();
    const vmRecords = vm === undefined ? null : this.of(vm);
    if ((vmRecords?.length ?? this.#index.imageByRecordPath.size) === 0) return [];
    const identityOrNull = (file: string): string | null => {
      const identity = attempt(() => identityOf(file));
      return identity.ok ? identity.value : null;
    };
    // Name every file before one can throw, so that the storage is asked about all of them at once.
    for (const file of files) identityOrNull(file);
    const identities = new Set(files.map((file) => identityOf(file)));
    identities.delete(null);
    // One VM's damaged record or failing device must not stop the others.
    const records =
      vmRecords ??
      newestFirst(this.#index.find(identities, identityOrNull).map((path) => this.#read(path)));
    return records.filter(({ file, identity }) => identities.has(identity ?? identityOrNull(file)));
  }

  write(record: IdentifiedImageRecord): void {
    const path = this.#pathOf(record);
    this.createDirectory(record.vm);
    // First, because a write that fails may still have replaced the file.
    this.#index.imageByRecordPath.set(path, null);
    this.#host.files.write(path, JSON.stringify(schema.parse(record)), 'durable');
    this.#removeSupersededRecords([record]);
  }

  writeAll(records: readonly IdentifiedImageRecord[], done: Completion<void>): Closable {
    const { files } = this.#host;
    const paths = records.map((record) => this.#pathOf(record));
    const stagedPaths = paths.map((path) => `${path}${STAGED_SUFFIX}`);
    let isClosed = false;
    const close = (): void => {
      if (!isClosed) for (const path of stagedPaths) attempt(() => files.remove(path));
      isClosed = true;
    };
    const continueWith =
      (work: () => void, isLast = false): Completion<void> =>
      (previousOutcome) => {
        if (isClosed) return;
        const outcome = previousOutcome.ok ? attempt(work) : previousOutcome;
        if (outcome.ok && !isLast) return;
        if (outcome.ok) isClosed = true;
        close();
        done(outcome);
      };
    const finish = continueWith(() => this.#removeSupersededRecords(records), true);
    // A power loss must not leave a record whose name is durable before its content.
    const rename = continueWith(() => {
      for (const path of paths) {
        this.#index.imageByRecordPath.set(path, null);
        files.rename(`${path}${STAGED_SUFFIX}`, path);
      }
      files.sync([...new Set(paths.map(dirname))], finish);
    });
    const stage = continueWith(() => {
      for (const record of records) {
        this.createDirectory(record.vm);
        files.write(
          `${this.#pathOf(record)}${STAGED_SUFFIX}`,
          JSON.stringify(schema.parse(record)),
        );
      }
      files.sync(stagedPaths, rename);
    });
    (records.length === 0 ? done : stage)(succeeded(undefined));
    return { close };
  }

  #pathOf({ vm, disk, file }: ImageRecord): string {
    const pathHash = createHash('sha256').update(file).digest('hex').slice(0, 8);
    return join(this.directoryOf(vm), `${disk}-${pathHash}${RECORD_SUFFIX}`);
  }

  #removeSupersededRecords(records: readonly IdentifiedImageRecord[]): void {
    const currentPaths = records.map((record) => this.#pathOf(record));
    for (const path of records.flatMap(({ supersededPaths }) => supersededPaths))
      if (!currentPaths.includes(path)) this.#removeFile(path, 'durable');
  }

  remove({ path }: StoredImageRecord): void {
    this.#removeFile(path);
  }

  forget(record: ImageRecord): void {
    this.#removeFile(this.#pathOf(record), 'durable');
  }

  #removeFile(path: string, durability?: 'durable'): void {
    this.#host.files.remove(path, durability);
    this.#index.imageByRecordPath.delete(path);
  }
}

function newestFirst(
  reads: readonly RecordRead<StoredImageRecord>[],
): readonly StoredImageRecord[] {
  return reads.flatMap((read) => valueIfPresent(read) ?? []).sort((a, b) => b.epoch - a.epoch);
}
