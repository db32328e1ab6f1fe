/**
 * Finds the current images of a defined VM's disks. A definition names the files that the VM used
 * when it was written. Snapshots and migrations may have redirected the VM's writes to other files
 * since, and the VM's history in the log names those.
 */
import type { CurrentImage, VmHistory } from '../../../ports/ownership/history.ts';

export interface DeclaredDisks {
  readonly sharedFiles: readonly string[];
  readonly localFiles: readonly string[];
  /**
   * The top images, which the VM writes to. Any other declared file is a backing file, read-only or
   * unused.
   */
  readonly topFiles: readonly string[];
  /**
   * The revision of the VM's history in the replicated log when the VM was defined; 0 if it had no
   * history.
   */
  readonly revision: number;
  /**
   * The operator asserted that the declared files were current when the VM was defined, whatever
   * the replicated log said then.
   */
  readonly areCurrent: boolean;
}

export interface DeclaredDiskImage {
  /** The name of the disk's file in the VM's definition. */
  readonly declaredFile: string;
  readonly image: CurrentImage;
}

export type CurrentDisks =
  /**
   * `followed` lists the disks that have moved since the VM was defined. All other files in the
   * VM's definition are still current.
   */
  | { readonly type: 'known'; readonly followed: readonly DeclaredDiskImage[] }
  /** `host` has newer images, but has not reported their file names. */
  | { readonly type: 'unreported'; readonly host: string }
  /**
   * The VM wrote to `image`, which its definition does not account for. That image may have
   * replaced the definition's `declaredFile`.
   */
  | ({ readonly type: 'unmatched' } & DeclaredDiskImage);

export function currentDisks(declared: DeclaredDisks, history: VmHistory | null): CurrentDisks {
  const files = [...declared.sharedFiles, ...declared.localFiles];
  const isHistoryOverruled = declared.areCurrent && declared.revision >= (history?.revision ?? 0);
  if (history === null || isHistoryOverruled || files.length === 0)
    return { type: 'known', followed: [] };
  const { images, unreportedOn } = history;
  if (unreportedOn !== null) return { type: 'unreported', host: unreportedOn };
  const imageOf = (file: string): CurrentImage | undefined =>
    images.find((image) => image.file === file) ??
    images.find((image) => image.formerFiles.includes(file));
  const undeclaredImages = images.filter(
    (image) => image.drive !== null && !declared.topFiles.some((file) => imageOf(file) === image),
  );
  const relocatedDisks: DeclaredDiskImage[] = [];
  for (const declaredFile of files) {
    const image = imageOf(declaredFile);
    if (image === undefined) {
      const possibleSuccessor = undeclaredImages.find((other) =>
        mayBeNewerVersionOf(other, declaredFile, declared, history),
      );
      if (possibleSuccessor !== undefined)
        return { type: 'unmatched', declaredFile, image: possibleSuccessor };
    } else if (!imageMatchesDefinition(image, declaredFile, declared)) {
      relocatedDisks.push({ declaredFile, image });
    }
  }
  return { type: 'known', followed: relocatedDisks };
}

function imageMatchesDefinition(
  image: CurrentImage,
  file: string,
  { sharedFiles, localFiles, topFiles, revision }: DeclaredDisks,
): boolean {
  // The VM now writes to another image than the declared `file`. That is fine if `file` is only a
  // backing file and the current image is declared too. It is wrong if `file` is declared as a top
  // image, because the VM would boot from outdated data.
  if (image.file !== file) {
    return !topFiles.includes(file) && [...sharedFiles, ...localFiles].includes(image.file);
  }
  // A VM adopted without `--shared-disk` reports a shared volume as local to one host. So trust the
  // definition, which calls the file shared, unless the disk has moved since the VM was defined.
  if (sharedFiles.includes(file)) return image.host === null || image.movedAt <= revision;
  // The defining host may have an unused image at the same path.
  return image.host === null;
}

/**
 * Whether `image` may be a newer version of the declared `file` although their names do not match:
 * the VM's definition may spell the path differently, or the disk may have moved before the log
 * tracked images.
 */
function mayBeNewerVersionOf(
  image: CurrentImage,
  file: string,
  { sharedFiles, topFiles, revision }: DeclaredDisks,
  history: VmHistory,
): boolean {
  if (revision >= history.revision) return false;
  const isSharedTopImage = sharedFiles.includes(file) && topFiles.includes(file);
  return image.movedAt > revision || (image.host !== null && isSharedTopImage);
}
