/**
 * The allow list of a host that was set up before `dwcp init` and `dwcp join` wrote
 * `qemu.allow.paths`. It is made once, at the upgrade, so that each VM keeps the files that it had.
 */

import { join } from 'node:path';
import { z } from 'zod';
import type { Parsed } from '../../../util/input/json.ts';
import { readRecordFile } from '../../host/record-file.ts';
import { REAL_RECORD_FILES } from '../../host/records.ts';

export type InheritedVmPaths = Parsed<typeof vmPathsSchema>;

export type InheritedPaths = Parsed<typeof inheritedPathsSchema>;

const pathsSchema = z.array(z.string());
const vmPathsSchema = z.object({
  vm: z.string(),
  paths: pathsSchema,
  /** The log lacks some paths, such as a read-only disk's backing files. The VM's first migration to this host adds the rest. */
  isComplete: z.boolean(),
});

const inheritedPathsSchema = z.object({
  /** What every VM may name. */
  paths: pathsSchema,
  vms: z.array(vmPathsSchema),
});

export function inheritedPathsFileOf(dataDir: string): string {
  return join(dataDir, 'qemu-paths.json');
}

/** A damaged list counts, so that it is not silently replaced. */
export function hasInheritedPaths(dataDir: string): boolean {
  return readRecordFile(REAL_RECORD_FILES, inheritedPathsFileOf(dataDir), String).type !== 'absent';
}

/** Null if the host has no such list. Throws if it cannot be read, so that nothing passes unchecked. */
export function readInheritedPaths(dataDir: string): InheritedPaths | null {
  const read = readRecordFile(REAL_RECORD_FILES, inheritedPathsFileOf(dataDir), (text) =>
    inheritedPathsSchema.parse(JSON.parse(text)),
  );
  if (read.type === 'unreadable') throw read.error;
  return read.type === 'present' ? read.value : null;
}

export function writeInheritedPaths(dataDir: string, list: InheritedPaths): void {
  REAL_RECORD_FILES.write(inheritedPathsFileOf(dataDir), JSON.stringify(list, null, 2), 'durable');
}

/** Gives a VM whose entry is incomplete the paths with which it arrives, and no others from then on. */
export async function completeInheritedPaths(
  dataDir: string,
  vm: string,
  findPaths: () => Promise<readonly string[]>,
): Promise<void> {
  const awaitsPaths = (entry: InheritedVmPaths): boolean => entry.vm === vm && !entry.isComplete;
  if (!readInheritedPaths(dataDir)?.vms.some(awaitsPaths)) return;
  const paths = await findPaths();
  // Read again, because another VM may have arrived meanwhile.
  const list = readInheritedPaths(dataDir);
  if (list === null) return;
  const vms = list.vms.map((entry) =>
    awaitsPaths(entry)
      ? { vm, paths: [...new Set([...entry.paths, ...paths])], isComplete: true }
      : entry,
  );
  writeInheritedPaths(dataDir, { ...list, vms });
}
