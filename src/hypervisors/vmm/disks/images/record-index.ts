/**
 * Remembers which image each record file is about, so that finding an image's records does not read
 * those of every VM. It only narrows the search: the files are read again, because an operator may
 * have deleted one.
 */

/** What a record file says about its image. `identity` is null if it goes by the path, as a device's. */
export interface IndexedImage {
  readonly file: string;
  readonly identity: string | null;
}

export class RecordIndex {
  /** The VMs whose directories have been listed. */
  readonly indexedVms: Set<string> = new Set();
  /** By the path of the record. Null for one that is unreadable or just written: any image. */
  readonly imageByRecordPath: Map<string, IndexedImage | null> = new Map();

  /** The paths of the records that may be about one of these images. */
  find(
    imageIdentities: ReadonlySet<string | null>,
    identityOf: (file: string) => string | null,
  ): readonly string[] {
    const paths: string[] = [];
    for (const [path, image] of this.imageByRecordPath) {
      const identity = image && (image.identity ?? identityOf(image.file));
      if (image === null || (identity !== null && imageIdentities.has(identity))) paths.push(path);
    }
    return paths;
  }
}

const INDEX_BY_DIRECTORY = new Map<string, RecordIndex>();

/** Only the agent writes records, so an index that its whole process shares stays complete. */
export function sharedRecordIndex(directory: string): RecordIndex {
  const index = INDEX_BY_DIRECTORY.get(directory) ?? new RecordIndex();
  INDEX_BY_DIRECTORY.set(directory, index);
  return index;
}
