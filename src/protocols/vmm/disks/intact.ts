/**
 * Notices a target that was removed, replaced or cut short while a disk was copied into it. Writes
 * to the open file still succeed, so nothing else would fail before the commit.
 */

import type {
  IdentifiedFile,
  ImageFileQueries,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import { DwcpError } from '../../../util/errors.ts';
import { usedBytesOf } from './space.ts';

/** A target as it was once it had been opened. */
export interface OpenedTargetFile extends IdentifiedFile {
  readonly isDevice: boolean;
  readonly fileBytes: number;
  readonly usedBytes: number;
}

export function describeOpenedTarget(
  { file }: TargetImage,
  files: ImageFileQueries,
): OpenedTargetFile {
  return {
    file,
    identity: files.identityOf(file),
    isDevice: files.isDevice(file),
    fileBytes: files.fileBytes(file),
    usedBytes: usedBytesOf([{ file }], files),
  };
}

export function checkTargetIntact(
  { disk, file }: TargetImage,
  opened: OpenedTargetFile,
  files: ImageFileQueries,
): void {
  const isSame = files.identityOf(file) === opened.identity;
  if (isSame && files.fileBytes(file) >= opened.fileBytes) return;
  const damageText = isSame ? 'truncated' : 'removed or replaced';
  const what = `${file}, the destination's copy of disk "${disk.name}", was ${damageText} during the migration`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: "The source's disk is intact. Cancel the migration if it is held, and migrate again.",
  });
}
