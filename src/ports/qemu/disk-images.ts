/** A host's image files, and its records of which image is current. Calls throw when the file system fails. */
import type { Completion } from '../../util/errors.ts';
import type { Holding, IncomingDisk } from './disk-terms.ts';

export interface FoundImage {
  readonly isDevice: boolean;
  /** A process has locked the image, or the device is mounted (then no other fact is known). */
  readonly isBusy: boolean;
  readonly fileBytes: number;
  readonly usedBytes: number;
  readonly writtenMs: number;
  /** Null without a qcow2 header. The guest of a raw image may have written such a header itself. */
  readonly qcow2: { readonly sizeBytes: number; readonly snapshots: number } | null;
}

export interface FreeSpace {
  /** Equal for files that take their space from the same file system. */
  readonly fileSystem: number;
  readonly directory: string;
  readonly freeBytes: number;
}

/** Questions that change nothing. */
export interface ImageFacts {
  /** Null where there is no file or block device. */
  inspect(file: string): FoundImage | null;
  /** The same under every name of a file or block device. Null for anything else. */
  identityOf(file: string): string | null;
  /** The same under every name of an image, also before the image is created. */
  placeOf(file: string): string;
  isDevice(file: string): boolean;
  /** The modification time. Throws when the file is gone. */
  writtenMs(file: string): number;
  /** Null for anything but a regular file. */
  inodeOf(file: string): string | null;
  isOnNetworkStorage(file: string): boolean;
  /** Why no image can be created under this path, or null. dwcp creates directories only for a path that it chose. */
  whyNoPlace(file: string, isOperatorsPath: boolean): string | null;
  freeSpaceFor(file: string): FreeSpace;
}

/** A hash of samples for each readable file. Files with equal hashes are probably copies of each other. */
export type Likenesses = ReadonlyMap<string, string>;

export interface ImageFiles extends ImageFacts {
  sample(files: readonly string[], done: Completion<Likenesses>): void;
  /** Creates an empty file unless there is one. Its name is durable on return. */
  create(file: string): void;
  resize(file: string, sizeBytes: number): void;
  remove(file: string): void;
}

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

export interface RecordedImages {
  /** Where this host creates the images of a VM. */
  directoryOf(vm: string): string;
  /** The latest first. */
  of(vm: string): readonly StoredRecord[];
  /** The records of these images, under whichever name. Without `vm`, those of every VM. */
  about(files: readonly string[], vm?: string): readonly StoredRecord[];
}

/** One record per image. Every change is durable on return. */
export interface ImageRecordStore extends RecordedImages {
  createDirectory(vm: string): void;
  /** Replaces every earlier record of the image. */
  write(record: ImageRecord): void;
  remove(file: string): void;
}

/** What a decision about images may read. */
export interface ImageView {
  readonly files: ImageFacts;
  readonly records: RecordedImages;
}

export interface ImageStore extends ImageView {
  readonly files: ImageFiles;
  readonly records: ImageRecordStore;
}

/** The image in which an incoming disk is written. */
export interface Target extends IncomingDisk {
  readonly file: string;
  /** `zeros`: the image is yet to be created. */
  readonly holds: Holding;
  /** The target is a device that reaches beyond its raw disk. */
  readonly isOversized: boolean;
  /** The image's record from before this migration. */
  readonly record: StoredRecord | null;
}
