/**
 * This host's records of moved disks: one record per image, in `disks/VM/` of the data directory. A record is durable
 * before its image is written or given up. Records tell dwcp's images from foreign files, and stale images from current
 * images.
 */
import { createHash } from 'node:crypto';
import {
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { z } from 'zod';
import { identityOf, isDevice, syncPath } from './files.ts';

export interface ImageRecord {
  readonly vm: string;
  readonly disk: string;
  readonly file: string;
  readonly format: string;
  readonly sizeBytes: number;
  /**
   * `arriving`: a migration writes the image, or did and failed. `here`: the VM runs with the image. `left`: the VM went
   * on elsewhere under `epoch`.
   */
  readonly state: 'arriving' | 'here' | 'left';
  /** The VM's epoch from which `state` holds. */
  readonly epoch: number;
  readonly migrationId: string;
  /** The file's mtime when dwcp gave the image up, which exposes later writes. 0 before that. */
  readonly writtenMs: number;
  /** The copy of a read-only medium never becomes stale. */
  readonly isReadOnly?: boolean | undefined;
}

export interface StoredRecord extends ImageRecord {
  /** The path of the record file. */
  readonly path: string;
  /** The `identityOf` the image. */
  readonly identity: string | null;
}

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
  identity: z.string().nullish(),
});

const SUFFIX = '.json';

export class ImageRecords {
  readonly #folder: string;

  constructor(dataDir: string) {
    this.#folder = resolve(dataDir, 'disks');
  }

  /** Where images of this VM are made; names of VMs and disks are fit for files. */
  folderOf(vm: string): string {
    return join(this.#folder, vm);
  }

  /** Durable on return. */
  makeFolder(vm: string): void {
    if (mkdirSync(this.folderOf(vm), { recursive: true, mode: 0o700 }) === undefined) return;
    for (const above of [this.#folder, dirname(this.#folder)]) syncPath(above);
  }

  /** The latest first. */
  of(vm: string): readonly StoredRecord[] {
    const folder = this.folderOf(vm);
    const files = names(folder).filter((name) => name.endsWith(SUFFIX));
    return files
      .flatMap((name) => read(join(folder, name)) ?? [])
      .sort((a, b) => b.epoch - a.epoch);
  }

  /** The records of these images, under whichever name and VM. */
  about(files: readonly string[]): readonly StoredRecord[] {
    return among(
      names(this.#folder).flatMap((vm) => this.of(vm)),
      files,
    );
  }

  /** Replaces every earlier record of the image. Durable on return. */
  write(record: ImageRecord): void {
    const { vm, disk, file } = record;
    const folder = this.folderOf(vm);
    const mark = createHash('sha256').update(file).digest('hex').slice(0, 8);
    const path = join(folder, `${disk}-${mark}${SUFFIX}`);
    this.makeFolder(vm);
    // The number of a device may change with a reboot, so a device is known by its path.
    const identity = isDevice(file) ? null : identityOf(file);
    writeFileSync(`${path}.new`, JSON.stringify(schema.parse({ ...record, identity })), {
      mode: 0o600,
    });
    syncPath(`${path}.new`);
    renameSync(`${path}.new`, path);
    for (const older of this.about([file])) if (older.path !== path) rmSync(older.path);
    syncPath(folder);
  }

  /** The VM runs here with these files. The VM's other images stay as stale as they are. */
  settle(vm: string, files: readonly string[]): void {
    for (const record of among(this.of(vm), files)) {
      if (record.state === 'here') continue;
      // A read-only copy is never given up, so a later writer has to show against the time of its arrival.
      const copy = record.isReadOnly ? statSync(record.file, { throwIfNoEntry: false }) : undefined;
      const writtenMs = copy?.mtimeMs ?? record.writtenMs;
      this.write({ ...record, state: 'here', writtenMs });
    }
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

function names(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch {
    return [];
  }
}

function read(path: string): StoredRecord | null {
  try {
    const record = schema.parse(JSON.parse(readFileSync(path, 'utf8')));
    return { ...record, path, identity: record.identity ?? identityOf(record.file) };
  } catch {
    return null;
  }
}
