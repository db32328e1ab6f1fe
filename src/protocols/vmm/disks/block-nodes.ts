/** Reads QEMU's answers about block nodes and exports. A field that is missing or malformed gets its empty value. */

import { DwcpError } from '../../../util/errors.ts';
import { listOf, numberOrNull, textOf } from '../answers.ts';
import { type NodeImage, parseBackingChain } from './backing-chain.ts';

export interface BlockNode {
  readonly name: string;
  /** The node's image and its backing files, nearest first. */
  readonly chain: readonly NodeImage[];
  readonly bitmaps: readonly NodeBitmap[];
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
