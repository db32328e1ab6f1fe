/** Derives a VM's current disk images from its owner's report. */
import type {
  CurrentImage,
  OpenImage,
  RunReportCommand,
  VmHistory,
} from '../../../ports/ownership/history.ts';

/**
 * How many of a disk's previous file names are remembered. They serve to match the file named in a
 * VM's definition, which is usually the first or a recent one, so the middle of a long list is
 * dropped.
 */
const FORMER_FILE_NAMES_KEPT = { newest: 8, oldest: 8 };
const DETACHED_IMAGES_MAX = 16;

/**
 * Merges an owner's report of its VM's open images into the images known so far. A disk whose file
 * or host changed is stamped with `revision`, the history's next revision.
 */
export function mergeReportedImages(
  history: VmHistory,
  { host, images }: RunReportCommand,
  revision: number,
): readonly CurrentImage[] {
  const { isSameRun } = history;
  const unmatchedImages = new Set(history.images);
  const attachedImages = images.map((openImage) => {
    const before =
      history.images.find((knownImage) => isSameRun && knownImage.drive === openImage.drive) ??
      history.images.find((knownImage) => isSameDisk(knownImage, openImage));
    if (before !== undefined) unmatchedImages.delete(before);
    const current = updatedImage(before, openImage, openImage.isShared ? null : host);
    // A disk with an unchanged file name on another host counts as a new copy only if the migration
    // copied disks, which `unreportedOn` records.
    const wasCopiedByMigration =
      history.unreportedOn !== null && current.host !== null && current.host !== before?.host;
    const wasDiskRelocated =
      isSameRun && before !== undefined && (before.file !== openImage.file || wasCopiedByMigration);
    return wasDiskRelocated ? { ...current, movedAt: revision } : current;
  });
  const isWorthKeeping = (knownImage: CurrentImage): boolean =>
    (knownImage.formerFiles.length > 0 || knownImage.movedAt > 0) &&
    !images.some((openImage) => isSameDisk(knownImage, openImage));
  const detachedImages = [...unmatchedImages].filter(isWorthKeeping).slice(0, DETACHED_IMAGES_MAX);
  return [
    ...attachedImages,
    ...detachedImages.map((knownImage) => ({ ...knownImage, drive: null })),
  ];
}

/** True if the report adds nothing to the history. */
export function isReportRedundant(history: VmHistory, report: RunReportCommand): boolean {
  if (history.ranEpoch !== report.epoch) return false;
  const next = mergeReportedImages(history, report, history.revision + 1);
  return (
    next.length === history.images.length &&
    next.every((a, at) => isSameImageRecord(a, history.images[at]))
  );
}

function isSameDisk({ file, formerFiles }: CurrentImage, openImage: OpenImage): boolean {
  return (
    file === openImage.file ||
    openImage.backingFiles.includes(file) ||
    formerFiles.includes(openImage.file)
  );
}

function updatedImage(
  before: CurrentImage | undefined,
  { drive, file, format, backingFiles }: OpenImage,
  host: string | null,
): CurrentImage {
  if (before === undefined) {
    return { drive, file, format, host, formerFiles: trimFormerFiles(backingFiles), movedAt: 0 };
  }
  const knownFiles = new Set([before.file, ...before.formerFiles]);
  const all = [...backingFiles.filter((backing) => !knownFiles.has(backing)), ...knownFiles];
  const formerFiles = before.file === file ? before.formerFiles : trimFormerFiles(all, file);
  return { ...before, drive, file, format, host, formerFiles };
}

function trimFormerFiles(
  files: readonly string[],
  current: string | null = null,
): readonly string[] {
  const { newest, oldest } = FORMER_FILE_NAMES_KEPT;
  const others = files.filter((file) => file !== current);
  return others.filter((_, at) => at < newest || at >= others.length - oldest);
}

/** `formerFiles` need not be compared, because it changes only when `file` does. */
function isSameImageRecord(a: CurrentImage, b: CurrentImage | undefined): boolean {
  return a.drive === b?.drive && a.file === b.file && a.format === b.format && a.host === b.host;
}
