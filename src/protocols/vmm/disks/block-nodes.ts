/** Reads QEMU's answers about block nodes and exports. A field that is missing or malformed gets its empty value. */

import { DwcpError } from '../../../util/errors.ts';
import { fieldsOf, listOf, numberOrNull, textOf } from '../answers.ts';

export interface BlockNode {
  readonly name: string;
  /** The node's image and its backing files, nearest first. */
  readonly chain: readonly NodeImage[];
  readonly bitmaps: readonly NodeBitmap[];
}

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

export interface NodeBitmap {
  readonly name: string;
  readonly dirtyBytes: number;
  /** False if the bitmap may have missed writes: it is disabled, or was not closed cleanly. */
  readonly isRecording: boolean;
}

/** Parses QEMU's reply to `query-named-block-nodes`. */
export function parseBlockNodes(answer: unknown): readonly BlockNode[] {
  return listOf(answer).map((node) => ({
    name: textOf(node['node-name']),
    chain: parseBackingChain(node['image']),
    bitmaps: listOf(node['dirty-bitmaps']).map(({ name, count, recording, inconsistent }) => ({
      name: textOf(name),
      dirtyBytes: numberOrNull(count) ?? 0,
      isRecording: recording === true && inconsistent !== true && numberOrNull(count) !== null,
    })),
  }));
}

export function findBlockNode(answer: unknown, name: string): BlockNode | null {
  return parseBlockNodes(answer).find((node) => node.name === name) ?? null;
}

export function nodeRemovedError(name: string): DwcpError {
  const what = `a disk of the VM (QEMU block node ${name}) was removed during the migration`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Migrate the VM again.' });
}

/** The export ids in QEMU's reply to `query-block-exports`. */
export function parseExportIds(answer: unknown): readonly string[] {
  return listOf(answer).map(({ id }) => textOf(id));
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
