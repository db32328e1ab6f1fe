/**
 * Notices a target that was removed, replaced or cut short while a disk was copied into it. Writes
 * to the open file still succeed, so nothing else would fail before the commit.
 */
import type { ImageFileQueries, TargetImage } from '../../../ports/vmm/disk-images.ts';
import { DwcpError } from '../../../util/errors.ts';

/** Call it once the target is open. The returned function throws unless it is still that image. */
export function createTargetIntactCheck(
  { disk, file }: TargetImage,
  files: ImageFileQueries,
): () => void {
  const currentFileBytes = (): number =>
    files.isDevice(file) ? 0 : (files.inspect(file)?.fileBytes ?? 0);
  const [identity, sizeBytes] = [files.identityOf(file), currentFileBytes()];
  return () => {
    const isSame = files.identityOf(file) === identity;
    if (isSame && currentFileBytes() >= sizeBytes) return;
    const damageText = isSame ? 'truncated' : 'removed or replaced';
    const what = `${file}, the destination's copy of disk "${disk.name}", was ${damageText} during the migration`;
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: "The source's disk is intact. Cancel the migration if it is held, and migrate again.",
    });
  };
}
