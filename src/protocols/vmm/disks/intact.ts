/**
 * Notices a target that was removed, replaced or cut short while a disk was copied into it. Writes
 * to the open file still succeed, so nothing else would fail before the commit.
 */
import type { ImageFileQueries, TargetImage } from '../../../ports/vmm/disk-images.ts';
import { DwcpError } from '../../../util/errors.ts';

export interface TargetIntactCheck {
  /** Whether the target's path still names the file that was opened. */
  isSameFile(): boolean;
  throwIfDamaged(): void;
}

/** Call it once the target is open. */
export function createTargetIntactCheck(
  { disk, file }: TargetImage,
  files: ImageFileQueries,
): TargetIntactCheck {
  const currentFileBytes = (): number =>
    files.isDevice(file) ? 0 : (files.inspect(file)?.fileBytes ?? 0);
  const [identity, sizeBytes] = [files.identityOf(file), currentFileBytes()];
  const isSameFile = (): boolean => files.identityOf(file) === identity;
  const throwIfDamaged = (): void => {
    const isSame = isSameFile();
    if (isSame && currentFileBytes() >= sizeBytes) return;
    const damageText = isSame ? 'truncated' : 'removed or replaced';
    const what = `${file}, the destination's copy of disk "${disk.name}", was ${damageText} during the migration`;
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: "The source's disk is intact. Cancel the migration if it is held, and migrate again.",
    });
  };
  return { isSameFile, throwIfDamaged };
}
