/** The images of a block node, as QEMU describes them. A field that is missing or malformed gets its empty value. */

import { fieldsOf, listOf, numberOrNull, textOf } from '../answers.ts';
import { FILE_DRIVERS, FILTER_DRIVERS } from './image-names.ts';

export interface NodeImage {
  readonly file: string;
  readonly format: string;
  readonly sizeBytes: number;
  /** The space that the image occupies on its file system; 0 for a block device. */
  readonly usedBytes: number;
  readonly clusterBytes: number | null;
  readonly isEncrypted: boolean;
  readonly hasDataFile: boolean;
  /** The names of its internal snapshots. */
  readonly snapshots: readonly string[];
}

/** The image that QEMU describes in `value`, and then its backing images. */
export function parseBackingChain(value: unknown): readonly NodeImage[] {
  if (typeof value !== 'object' || value === null) return [];
  const image = fieldsOf(value);
  const top: NodeImage = {
    file: textOf(image['filename']),
    format: textOf(image['format']),
    sizeBytes: numberOrNull(image['virtual-size']) ?? 0,
    usedBytes: numberOrNull(image['actual-size']) ?? 0,
    clusterBytes: numberOrNull(image['cluster-size']),
    isEncrypted: image['encrypted'] === true,
    hasDataFile: textOf(fieldsOf(fieldsOf(image['format-specific'])['data'])['data-file']) !== '',
    snapshots: listOf(image['snapshots']).map(({ name }) => textOf(name)),
  };
  return [top, ...parseBackingChain(image['backing-image'])];
}

/**
 * QEMU lists a filter as if it were an image, with the real image as its backing file. Where it
 * lists nothing below a filter, only the filter's name leads to the file, so that one stays.
 */
export function withoutFilters(chain: readonly NodeImage[]): readonly NodeImage[] {
  return chain.filter(({ format }, at) => !FILTER_DRIVERS.has(format) || at === chain.length - 1);
}

/** libvirt opens a raw image without a format's node, and QEMU then names the file's driver. */
export function formatOf({ format }: NodeImage): string {
  return FILE_DRIVERS.has(format) ? 'raw' : format;
}
