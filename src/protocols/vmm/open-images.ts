/** The writable images of a running VM, from QEMU's answer to `query-block`. */

import type { OpenImage } from '../../ports/ownership/history.ts';
import type { ImagePathContext } from '../../ports/vmm/disk-images.ts';
import { readJson } from '../../util/input/json.ts';
import { fieldsOf, listOf } from './answers.ts';
import { type NodeImage, parseBackingChain, withoutFilters } from './disks/backing-chain.ts';
import { FILTER_DRIVERS, filePathOfImageName } from './disks/image-names.ts';

/** Matches the temporary overlay of `snapshot=on`, whose writes are meant to be lost. */
export const TEMPORARY_OVERLAY_PATTERN: RegExp = /\/vl\.\w{6}$/;
/**
 * The options of an image that can be reopened from its file name and format alone. Any other
 * option, such as a secret or a custom backing file, rules that out.
 */
const PLAIN_IMAGE_OPTIONS: ReadonlySet<string> = new Set(['driver', 'file', 'filename', 'size']);

/** The TPM among a VM's images. No drive of QEMU's has a space in its name. */
export const TPM_DRIVE = 'TPM state';

export function parseOpenImages(
  answer: unknown,
  pathContext: ImagePathContext,
): readonly OpenImage[] {
  const { tpmDirectory: file, sharedFiles } = pathContext;
  const disks = parseWritableDiskImages(answer, pathContext);
  if (!file) return disks;
  const tpm = { drive: TPM_DRIVE, file, format: '', backingFiles: [] };
  return [...disks, { ...tpm, isShared: sharedFiles.has(file) }];
}

function parseWritableDiskImages(
  answer: unknown,
  pathContext: ImagePathContext,
): readonly OpenImage[] {
  return listOf(answer).flatMap((block) => {
    const inserted = fieldsOf(block['inserted']);
    const [top, ...backing] = withoutFilters(parseBackingChain(inserted['image']));
    if (top === undefined || inserted['ro'] !== false) return [];
    const { name, isPlain } = parseImageName(top);
    if (TEMPORARY_OVERLAY_PATTERN.test(name)) return [];
    const file = pathContext.resolve(name);
    return {
      drive: String(block['device'] || block['qdev']),
      file,
      format: isPlain ? top.format : '',
      backingFiles: backing.map((image) => pathContext.resolve(parseImageName(image).name)),
      isShared: pathContext.sharedFiles.has(file),
    };
  });
}

/** QEMU names an image by its options in JSON when a file name cannot express them. */
function parseImageName({ file: name, format }: NodeImage): {
  readonly name: string;
  readonly isPlain: boolean;
} {
  if (!name.startsWith('json:'))
    return { name: filePathOfImageName(name), isPlain: filePathOfImageName(name) === name };
  let isPlain = !FILTER_DRIVERS.has(format);
  for (
    let node = fieldsOf(readJson(name.slice(5)));
    Object.keys(node).length > 0;
    node = fieldsOf(node['file'])
  ) {
    isPlain &&= Object.keys(node).every((key) => PLAIN_IMAGE_OPTIONS.has(key));
    if (typeof node['filename'] === 'string') return { name: node['filename'], isPlain };
  }
  return { name: filePathOfImageName(name), isPlain: false };
}
