/**
 * Chooses the files from which the destination may read memory pages instead of receiving them: the
 * VM's disks that are not copied. The link decides whether that pays.
 */
import type { IncomingOptions, OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { SharedStorageOffer, TransferIdentity } from '../../../ports/transport.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import {
  filePathOfImageName,
  formatDriverNodesOf,
} from '../../../protocols/vmm/disks/image-names.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';

const DEDUPLICATION_FILES_MAX = 16;
const READ_TIMEOUT_MS = 250;
/**
 * How much the source may read to index the disks. The more a disk exceeds the RAM, the fewer of its
 * blocks are cached there. The largest index takes 128 MiB.
 */
const INDEX_READ_BUDGET = { perMemoryByte: 8, max: 32 * 2 ** 30 };
const EMPTY_STORAGE_OFFER: SharedStorageOffer = { secrets: {}, allow: () => {}, close: () => {} };

/** At the destination. No file is opened until the caller allows it. */
export function offerDisksForDeduplication(
  options: IncomingOptions,
  files: readonly string[],
): SharedStorageOffer {
  const { storage } = options.link;
  const offered = agentReadableFiles(files);
  return storage && offered.length > 0
    ? storage.offer(pagesTransferIdentityOf(options), offered, READ_TIMEOUT_MS)
    : EMPTY_STORAGE_OFFER;
}

/**
 * At the source, uses those of the VM's `files` that the destination offers. Returns an idempotent
 * function that ends this.
 */
export function deduplicateWithOfferedDisks(
  options: OutgoingOptions,
  files: readonly string[],
  memoryBytes: number,
): () => void {
  const { storage } = options.link;
  const secrets = agentReadableFiles(files).flatMap((file) => {
    const secret = options.endpoint.keptDisks?.[file];
    return secret === undefined ? [] : [[file, secret] as const];
  });
  if (storage === undefined || secrets.length === 0) return () => {};
  const indexBytesMax = Math.min(
    INDEX_READ_BUDGET.max,
    INDEX_READ_BUDGET.perMemoryByte * memoryBytes,
  );
  return storage.use(pagesTransferIdentityOf(options), Object.fromEntries(secrets), indexBytesMax);
}

export function filesOfDrives(drives: readonly DriveDefinition[]): readonly string[] {
  return drives.flatMap(({ medium }) =>
    medium ? [...medium.backingFiles, ...fileUnlessEncrypted(medium.file)] : [],
  );
}

/** The file below an image's filters and offsets. An encrypted one holds no page of memory. */
function fileUnlessEncrypted(name: string): readonly string[] {
  const isEncrypted = formatDriverNodesOf(name).some(
    (node) =>
      node['driver'] === 'luks' || Object.keys(node).some((key) => key.startsWith('encrypt')),
  );
  return isEncrypted ? [] : [filePathOfImageName(name)];
}

/** Leaves out what only QEMU can open, such as a Ceph image. */
function agentReadableFiles(files: readonly string[]): readonly string[] {
  return [...new Set(files)]
    .filter((file) => file.startsWith('/'))
    .slice(0, DEDUPLICATION_FILES_MAX);
}

function pagesTransferIdentityOf({ transferId, epoch }: TransferIdentity): TransferIdentity {
  return { transferId: pagesTransferId(transferId), epoch };
}
