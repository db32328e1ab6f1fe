/** A host's image files, and its records of which image is current. */
import type { Completion } from '../../util/errors.ts';
import type { IncomingDisk, TargetImageContent } from './disk-parameters.ts';

export interface FoundImage {
  readonly isDevice: boolean;
  /** A process has locked the image, or the device is mounted (then no other fact is known). */
  readonly isBusy: boolean;
  readonly fileBytes: number;
  readonly usedBytes: number;
  readonly writtenMs: number;
  /**
   * The fields of the file's qcow2 header, or null if it has none. The file may still be a raw
   * image, whose guest wrote such a header itself.
   */
  readonly qcow2: { readonly sizeBytes: number; readonly snapshots: number } | null;
}

export interface FreeSpace {
  /** Identifies the file system, so that images which compete for the same space can be summed. */
  readonly fileSystem: number;
  readonly directory: string;
  readonly freeBytes: number;
  readonly sizeBytes: number;
}

/**
 * Read-only queries about image files, as a decision sees them: see `decide.ts`. They throw when the
 * storage fails or hangs.
 */
export interface ImageFileQueries {
  /** Returns the facts about an image, or null if the path is neither a file nor a block device. */
  inspect(file: string): FoundImage | null;
  /**
   * An id that is the same for every path to one file or block device. Null for anything else. A
   * device's starts with `DEVICE_IDENTITY_PREFIX`.
   */
  identityOf(file: string): string | null;
  /** An id that is the same for every path to one image, even before the image is created. */
  identityOrRealPathOf(file: string): string;
  isDevice(file: string): boolean;
  /** The size of a regular file. 0 for anything else. */
  fileBytes(file: string): number;
  /** The modification time. Throws when the file is gone. */
  writtenMs(file: string): number;
  /** Identifies the inode of a regular file. Null for anything else. */
  inodeOf(file: string): string | null;
  isOnNetworkStorage(file: string): boolean;
  /**
   * Why no image can be created under this path, or null if one can. Missing directories are an
   * obstacle only for a path that the operator chose; dwcp creates them for its own paths.
   */
  whyCannotCreate(file: string, isOperatorsPath: boolean): string | null;
  freeSpaceFor(file: string): FreeSpace;
  /** Whether any file is being emptied on the file system that holds, or would hold, `file`. */
  isFreeingSpaceFor(file: string): boolean;
}

export const DEVICE_IDENTITY_PREFIX = 'device ';

/** The same queries, as a host answers them. `isDevice` follows from `identityOf`. */
export type ImageFileQuestions = {
  readonly [Name in Exclude<keyof ImageFileQueries, 'isDevice'>]: (
    ...args: [...Parameters<ImageFileQueries[Name]>, Completion<ReturnType<ImageFileQueries[Name]>>]
  ) => void;
};

/** A path, and the file that it named when something was decided about it. */
export interface IdentifiedFile {
  readonly file: string;
  readonly identity: string | null;
}

/** A hash of samples for each readable file. Files with equal hashes are probably copies of each other. */
export type ImageFingerprints = ReadonlyMap<string, string>;

export interface ImageFiles {
  readonly ask: ImageFileQuestions;
  sample(files: readonly string[], done: Completion<ImageFingerprints>): void;
  /** Creates an empty file unless there is one. Its name is durable after `syncParentDirectory`. */
  create(file: string, done: Completion<void>): void;
  syncParentDirectory(file: string, done: Completion<void>): void;
  resize(file: string, sizeBytes: number, done: Completion<void>): void;
  /** Truncates the file, unless the path names another by now. Until `done`, `inspect` reports it as busy. */
  empty(image: IdentifiedFile, done: Completion<void>): void;
  remove(file: string, done: Completion<void>): void;
}

export interface ImageRecord {
  readonly vm: string;
  readonly disk: string;
  readonly file: string;
  readonly format: string;
  readonly sizeBytes: number;
  /**
   * `arriving`: a migration is writing the image, or failed while doing so. `here`: the VM runs
   * with the image. `left`: the VM continued on another host, in epoch `epoch`.
   */
  readonly state: 'arriving' | 'here' | 'left';
  /** The VM's ownership epoch, which rises with each new owner, in which `state` began to apply. */
  readonly epoch: number;
  readonly migrationId: string;
  /**
   * The file's mtime when dwcp stopped using the image, which reveals later writes. 0 before that.
   */
  readonly writtenMs: number;
  /** True for the copy of a read-only medium, such as an ISO, which never becomes outdated. */
  readonly isReadOnly?: boolean | undefined;
  /** The migration failed before the image was complete, so it is worth nothing but a faster retry. */
  readonly isAbandoned?: boolean | undefined;
  /** A device's `FoundVolume.label`. */
  readonly label?: string | undefined;
  /** The summary of a device's samples after the VM left it, which reveals later use. */
  readonly samples?: string | undefined;
  /** Its `FoundVolume.writes` at that time. */
  readonly writes?: string | undefined;
}

export interface StoredImageRecord extends ImageRecord {
  /** The path of the record file. */
  readonly path: string;
  /** From `ImageFileQueries.identityOf`. Null if the record goes by the path, as a device's does. */
  readonly identity: string | null;
}

/** A record with all that writing it must know of the storage. */
export interface IdentifiedImageRecord extends ImageRecord, IdentifiedFile {
  /** The record files that it replaces. */
  readonly supersededPaths: readonly string[];
}

/** What can be read of the records without asking the images' storage. */
export interface ImageRecordList {
  /** Where this host creates the images of a VM. */
  directoryOf(vm: string): string;
  all(): readonly StoredImageRecord[];
  /** The records of a VM's images, newest first. */
  of(vm: string): readonly StoredImageRecord[];
}

export interface RecordedImages extends ImageRecordList {
  /**
   * The records of these images, whichever path names them. Without `vm`, the records of all VMs
   * are searched.
   */
  recordsOfFiles(files: readonly string[], vm?: string): readonly StoredImageRecord[];
  identify(record: ImageRecord): IdentifiedImageRecord;
}

/** One record per image. A change without a callback is durable on return. */
export interface ImageRecordStore extends ImageRecordList {
  seenThrough(files: Pick<ImageFileQueries, 'identityOf'>): RecordedImages;
  createDirectory(vm: string): void;
  /** Replaces every earlier record of the image. */
  write(record: IdentifiedImageRecord): void;
  remove(record: StoredImageRecord): void;
  /** Does ahead of time what would otherwise block the VM's next `writeAll`. */
  prepare(vm: string, done: Completion<void>): void;
  /**
   * As `write`, but the records become durable together, and the agent does not block.
   * After a failure or `close`, any of them may have been written, and none is later.
   */
  writeAll(records: readonly IdentifiedImageRecord[], done: Completion<void>): { close(): void };
}

/** A read-only view of image files and records, for code that makes decisions about them. */
export interface ReadOnlyImageStore {
  readonly files: ImageFileQueries;
  readonly records: RecordedImages;
}

export interface ImageStore {
  readonly files: ImageFiles;
  readonly records: ImageRecordStore;
}

/** The image in which an incoming disk is written. */
export interface TargetImage extends IncomingDisk, Pick<ImageRecord, 'label'> {
  readonly file: string;
  /** What the image contains before the disk is copied into it. `zeros`: it does not exist yet. */
  readonly holds: TargetImageContent;
  /** The target is a block device that is larger than the raw disk. */
  readonly isOversized: boolean;
  /** The image's record from before this migration. */
  readonly record: StoredImageRecord | null;
}

/** An image that the destination opens in the place of the source's. */
export interface DestinationImage {
  readonly sourceFile: string;
  readonly file: string;
  readonly format: string;
  readonly isDevice: boolean;
  /** The size of the guest's disk if it is on a larger device. Null if the disk fills the image. */
  readonly limitBytes: number | null;
  /** The backing chain named by the image's own header. */
  readonly backingFiles: readonly string[];
}

/** A disk that a VM writes to. */
export interface WritableDisk {
  /** A path, or `PROTOCOL:NAME` for a network disk. */
  readonly location: string;
  /** The servers of a network disk. Empty if a configuration file names them. */
  readonly servers: readonly string[];
  /** The location means the same disk on every host. */
  readonly isShared: boolean;
  /** The VM expects other writers, as a node of a guest cluster does. */
  readonly isShareable: boolean;
}

export interface ImagePathContext {
  /** Resolves a relative name against QEMU's working directory. */
  readonly resolve: (file: string) => string;
  readonly sharedFiles: ReadonlySet<string>;
  /** The state directory of the VM's TPM, which the log follows like an image. */
  readonly tpmDirectory?: string | null;
}
