/** Decides from QEMU's block nodes what it takes to hand their storage to another host. */

import type { StorageHandoverSteps } from '../../../ports/storage-handover.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type Fields, fieldsOf, textOf } from '../answers.ts';
import { displayName } from '../disks/ceph-names.ts';
import { FILE_DRIVERS, filePathOfImageName } from '../disks/image-names.ts';
import { TEMPORARY_OVERLAY_PATTERN } from '../open-images.ts';
import type { QmpSequence } from '../qmp-sequence.ts';
import { findRbdLocks, queryBlockNodes } from './rbd.ts';

/** Network drivers that cache writes inside QEMU, where only QEMU could flush them. */
const WRITE_CACHING_DRIVERS: ReadonlySet<unknown> = new Set(['rbd', 'gluster']);

export interface StorageHandoverPlan extends Omit<StorageHandoverSteps, 'slowForUs'> {
  /** The files that QEMU never flushes. */
  readonly files: readonly string[];
  readonly warnings: readonly string[];
}

export interface StorageHandoverFacts {
  readonly vm: string;
  readonly copiedFiles: readonly string[];
  readonly mayPostcopy: boolean;
  readonly resolve: (file: string) => string;
}

/** Throws if writes could be lost. */
export function* planStorageHandover(
  facts: StorageHandoverFacts,
): QmpSequence<StorageHandoverPlan> {
  const nodes = yield* queryBlockNodes();
  const noFlushNodes = nodes.filter(isNeverFlushed);
  refuseUnsafeWriteCaches(`migrate "${facts.vm}"`, nodes);
  // Read-only nodes count too: the guest wrote to a backing file until its snapshot.
  const files = sharedFiles(noFlushNodes, facts);
  const [unflushedWritableFile] = sharedFiles(noFlushNodes.filter(isWritable), facts);
  if (facts.mayPostcopy && unflushedWritableFile !== undefined) {
    const what = `"${facts.vm}" cannot migrate by post-copy: QEMU never flushes ${unflushedWritableFile} (cache=unsafe), and could still write to it after dwcp has done so`;
    const hint = 'Migrate it without --allow-postcopy, or restart it with cache=none.';
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
  }
  const locks = yield* findRbdLocks(nodes);
  const locksWithoutDrive = locks.filter(({ drive }) => drive === null);
  const warnings = locksWithoutDrive.map(
    ({ image }) =>
      `the Ceph image ${image} is not raw, or has detect-zeroes, so its lock moves only when the guest writes: if the guest is idle just after the switchover, its next write may take up to 30 s`,
  );
  const steps = {
    flushes: files.length > 0,
    releases: locks.length > 0,
    lingers: locksWithoutDrive.length > 0,
  };
  return { ...steps, files, warnings };
}

function sharedFiles(nodes: readonly Fields[], facts: StorageHandoverFacts): readonly string[] {
  return nodes
    .filter(({ drv }) => FILE_DRIVERS.has(drv))
    .map(({ file }) => facts.resolve(filePathOfImageName(textOf(file))))
    .filter((file) => !facts.copiedFiles.includes(file) && !TEMPORARY_OVERLAY_PATTERN.test(file));
}

export function refuseUnsafeWriteCaches(action: string, nodes: readonly Fields[]): void {
  const node = nodes
    .filter(isNeverFlushed)
    .filter(isWritable)
    .find(({ drv, cache }) => WRITE_CACHING_DRIVERS.has(drv) && fieldsOf(cache)['direct'] !== true);
  if (node === undefined) return;
  const what = `cannot ${action}: QEMU caches its writes to ${displayName(textOf(node['file']))} and never flushes them (cache=unsafe), so another host would read stale data`;
  const hint = 'Set cache=none or cache=writeback for that disk, and restart the VM.';
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}

function isNeverFlushed({ cache }: Fields): boolean {
  return fieldsOf(cache)['no-flush'] === true;
}

function isWritable({ ro }: Fields): boolean {
  return ro === false;
}
