/**
 * Chooses the images on this host (targets) that will receive an incoming VM's disks. All refusals
 * happen here, before anything is changed.
 */

import type {
  FoundImage,
  ImageFileQueries,
  ImageFingerprints,
  RecordedImages,
  StoredImageRecord,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type {
  CopiedDisk,
  DiskOffer,
  IncomingDisk,
  SharedDisk,
  TargetImageContent,
} from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import {
  isPartlyCopiedDevice,
  isUnchangedFormerDevice,
  objectionToOverwrite,
  objectionToTargetInUse,
  otherTargetHint,
  type TargetOverwriteEvidence,
} from '../../volumes/overwrite.ts';
import { isReadOnly } from './copied-disks.ts';
import type { MigrationIdentity } from './records.ts';
import { type DiskSpaceContext, selectImagesToReclaim } from './space.ts';

/**
 * For estimating qcow2 metadata. A cluster's table entries take 10 bytes; the other 6 and the spare
 * clusters cover the top-level tables and the header.
 */
const QCOW2_OVERHEAD = { clusterBytes: 65_536, tableBytesPerCluster: 16, spareClusters: 8 };

export interface TargetContext extends DiskSpaceContext, Pick<MigrationIdentity, 'epoch'> {
  /** The id of this migration, if the destination QEMU of its earlier attempt is still to be killed. */
  readonly resumedMigrationId?: string | null;
  /** Whether a disk keeps its path by default, instead of going to the data directory. */
  readonly keepsSourcePaths?: boolean;
  /** Absent in a dry run. */
  readonly migrationId?: string;
  /** For each target that exists, by its path. */
  readonly evidence: ReadonlyMap<string, TargetOverwriteEvidence>;
}

type TargetPathContext = Pick<TargetContext, 'files' | 'records' | 'vm' | 'keepsSourcePaths'>;

/**
 * Verifies that this host sees the same file as the source. A replica may have the same inode, but
 * not the lock that the source QEMU holds.
 */
export function verifySharedDisk({ file, inode }: SharedDisk, files: ImageFileQueries): void {
  if (inode === null) return;
  if (files.inodeOf(file) === inode && files.inspect(file)?.isBusy === true) return;
  const what = `cannot treat the disk as shared storage: ${file} is on a network file system, but the destination does not see the file that the VM has open (there, that path is missing, is another file, or does not show the source QEMU's file lock)`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Mount the file system on the destination at the same path, with file locking enabled (on NFS, without nolock). Or choose explicitly: --disk NAME=copy or --disk NAME=shared.',
  });
}

/**
 * The paths to check on this host for identical files that need not be copied: the source's path of
 * a read-only image, and those of the disk's backing files.
 */
export function listReusableFileCandidates(disk: CopiedDisk): readonly string[] {
  const medium = isReadOnly(disk) && disk.target === null ? [disk.file] : [];
  return [...medium, ...disk.bases.map(({ file }) => file)];
}

export function matchLocalFiles(
  disk: CopiedDisk,
  found: ImageFingerprints,
  records: RecordedImages,
): IncomingDisk {
  // A local file can be reused if its fingerprint matches and dwcp has no record of it. An image
  // with a record came from a migration, and a later migration may overwrite it. But a snapshot
  // has since made a backing file of the one that a stopped VM once ran with here.
  const isBackingFileNow = ({ state, isReadOnly }: StoredImageRecord): boolean =>
    disk.isWholeFile === true && state === 'here' && !isReadOnly;
  const hasMatchingFile = ({ file, likeness }: Pick<CopiedDisk, 'file' | 'likeness'>): boolean =>
    found.get(file) === likeness && records.recordsOfFiles([file]).every(isBackingFileNow);
  const hasIdenticalLocalImage = disk.target === null && hasMatchingFile(disk);
  return {
    disk,
    base: disk.bases.find(hasMatchingFile) ?? null,
    hasMedium: hasIdenticalLocalImage,
  };
}

/**
 * Chooses the image that will receive each disk. Throws `ERR_DWCP_LOCAL_DISK` if a path is
 * unsuitable, or `ERR_DWCP_NO_ROOM` if space is short.
 */
export function chooseTargets(
  disks: readonly IncomingDisk[],
  context: TargetContext,
): readonly TargetImage[] {
  const { files, otherMigrationTargets = [] } = context;
  const targets = disks.map((incoming) => chooseTarget(incoming, context));
  const usedFileIdentities = new Set(
    disks.flatMap(({ base }) => (base ? files.identityOrRealPathOf(base.file) : [])),
  );
  for (const { disk, file } of targets.filter(({ hasMedium }) => !hasMedium)) {
    const place = files.identityOrRealPathOf(file);
    if (usedFileIdentities.has(place))
      throw unsuitableTargetError(disk, file, 'another image of this VM uses that path');
    // That migration's record of the image may not be written yet.
    if (otherMigrationTargets.some((other) => files.identityOrRealPathOf(other.file) === place))
      throw unsuitableTargetError(disk, file, 'another migration uses that path');
    usedFileIdentities.add(place);
  }
  selectImagesToReclaim(targets, context);
  return targets;
}

/** Throws if the target has been created, written or opened since it was `found`. */
export function checkTargetUntouched(
  { disk, file }: TargetImage,
  found: FoundImage | null,
  files: ImageFileQueries,
): void {
  const now = files.inspect(file);
  const isWritten = now?.writtenMs !== found?.writtenMs || now?.fileBytes !== found?.fileBytes;
  if (isWritten || (now?.isBusy && !found?.isBusy)) throw targetChangedError({ disk, file });
}

export function targetChangedError({ disk, file }: Pick<TargetImage, 'disk' | 'file'>): DwcpError {
  return unsuitableTargetError(disk, file, 'it changed while it was being reserved');
}

/**
 * Describes an opened destination image to the source: its path, what it already contains, and
 * whether this host will read it in full before the copy.
 */
export function diskOfferOf(
  target: TargetImage,
  image: { readonly backingFiles: readonly string[]; readonly secret: string },
  isCopyVerified: boolean,
): DiskOffer {
  // Treat the contents of an image with a backing file as unknown, because no record says whether
  // that backing file has changed.
  const isOverlay = image.backingFiles.length > 0;
  const holds = isOverlay && target.holds !== 'medium' ? 'unknown' : target.holds;
  // Decide whether to read the whole image before the copy. Unknown contents must be hashed, so
  // that equal blocks can be skipped. An unchanged image from the VM's earlier stay on this host is
  // read only if the copy will be verified, which also needs the digests of the blocks that are not
  // sent.
  const isSurveyed = holds === 'departure' ? isCopyVerified : holds !== 'zeros';
  return { file: target.file, holds, isSurveyed, secret: image.secret };
}

export function targetFile(
  { disk, hasMedium }: IncomingDisk,
  pathContext: TargetPathContext,
): string {
  return (
    disk.target ??
    (pathContext.keepsSourcePaths || hasMedium ? disk.file : defaultTargetFile(disk, pathContext))
  );
}

/** The paths to which the disks would be written. A medium that this host has needs none. */
export function writtenTargetFiles(
  disks: readonly CopiedDisk[],
  fingerprints: ImageFingerprints,
  pathContext: TargetPathContext,
): readonly string[] {
  return disks
    .map((disk) => matchLocalFiles(disk, fingerprints, pathContext.records))
    .filter(({ hasMedium }) => !hasMedium)
    .map((incoming) => targetFile(incoming, pathContext));
}

function chooseTarget(incoming: IncomingDisk, context: TargetContext): TargetImage {
  const { files, records } = context;
  const { disk, hasMedium } = incoming;
  const file = targetFile(incoming, context);
  const label = context.evidence.get(file)?.found.label;
  const place = {
    ...incoming,
    file,
    label,
    isOversized: isDeviceLargerThanDisk(file, disk, files),
  };
  if (hasMedium) return { ...place, holds: 'medium', record: null };
  const [record = null] = records.recordsOfFiles([file]);
  return { ...place, record, holds: existingContentOf(disk, file, record, context) };
}

/** Whether the guest would see its disk grow if it got the whole of `file`. */
export function isDeviceLargerThanDisk(
  file: string,
  disk: Pick<CopiedDisk, 'format' | 'sizeBytes'>,
  files: ImageFileQueries,
): boolean {
  const deviceBytes = files.isDevice(file) ? (files.inspect(file)?.fileBytes ?? 0) : 0;
  return disk.format === 'raw' && deviceBytes > disk.sizeBytes;
}

function defaultTargetFile(
  { name, format }: CopiedDisk,
  { files, records, vm }: TargetPathContext,
): string {
  const directory = records.directoryOf(vm);
  const previousRecord = records.of(vm).find(({ file, ...record }) => {
    // Do not reuse the path of a read-only image that the operator chose, outside dwcp's directory.
    // The drive may hold another disc by now, which would overwrite that file.
    if (record.isReadOnly && file.slice(0, file.lastIndexOf('/')) !== directory) return false;
    return record.disk === name && record.format === format && files.identityOf(file) !== null;
  });
  return previousRecord?.file ?? `${directory}/${name}.${format}`;
}

function existingContentOf(
  disk: CopiedDisk,
  file: string,
  record: StoredImageRecord | null,
  context: TargetContext,
): TargetImageContent {
  const { files, vm, epoch, resumedMigrationId, keepsSourcePaths = false } = context;
  const found = files.inspect(file);
  if (found === null) {
    const pathObstacle = files.whyCannotCreate(file, keepsSourcePaths || disk.target !== null);
    if (pathObstacle !== null) throw unsuitableTargetError(disk, file, pathObstacle);
    return 'zeros';
  }
  // The earlier attempt's QEMU has the image open, but never ran and so never wrote to it.
  const isResumed = record?.state === 'arriving' && record.migrationId === resumedMigrationId;
  if (found.isBusy && !isResumed)
    throw unsuitableTargetError(disk, file, 'a process uses it, or it is mounted');
  const evidence = context.evidence.get(file);
  if (evidence === undefined)
    throw unsuitableTargetError(disk, file, 'it changed while it was being examined');
  const inUseObjection = objectionToTargetInUse(disk, evidence);
  if (inUseObjection !== null)
    throw unsuitableTargetError(disk, file, inUseObjection.why, inUseObjection.hint);
  // A whole file keeps its path, but gets another name when a snapshot makes it a backing file.
  if (record !== null && (record.vm !== vm || (record.disk !== disk.name && !disk.isWholeFile))) {
    const hint = `${otherTargetHint(disk)} If that disk is no longer needed, remove ${record.path}.`;
    throw unsuitableTargetError(disk, file, `it is disk "${record.disk}" of "${record.vm}"`, hint);
  }
  if (found.fileBytes === 0 && !found.isDevice) return 'zeros';
  const whyUnsafe = whyUnsafeToOverwrite(found, record);
  if (whyUnsafe !== null) {
    const mismatch = describeImageMismatch(disk, found);
    if (mismatch !== null) throw unsuitableTargetError(disk, file, mismatch);
    const isReusableDevice =
      found.isDevice &&
      record !== null &&
      (record.migrationId === context.migrationId ||
        isUnchangedFormerDevice(disk, record, evidence));
    if (!isReusableDevice) checkOverwrite({ disk, file, record }, evidence, whyUnsafe);
    // Never trust an existing qcow2 header on a device: a guest may have written it, and it can
    // name any file of this host.
    return found.isDevice && disk.format === 'qcow2' ? 'zeros' : 'unknown';
  }
  if (record?.format !== disk.format || virtualSizeOf(disk, found) !== disk.sizeBytes)
    return 'zeros';
  const isLeftInPreviousEpoch = record.state === 'left' && record.epoch === epoch - 1;
  return isLeftInPreviousEpoch && disk.recordedEpoch === record.epoch ? 'departure' : 'unknown';
}

/** Throws unless the operator gives the target up, and it is proven not to be the source. */
function checkOverwrite(
  { disk, file, record }: Pick<TargetImage, 'disk' | 'file' | 'record'>,
  evidence: TargetOverwriteEvidence,
  whyUnsafe: string,
): void {
  const isRetry = record !== null && isPartlyCopiedDevice(record, evidence);
  const objection = isRetry ? null : objectionToOverwrite(disk, evidence);
  if (objection !== null && (disk.mayOverwrite || evidence.samples !== null))
    throw unsuitableTargetError(disk, file, objection.why, objection.hint);
  if (disk.mayOverwrite) return;
  // Hints are followed unread, so they offer to overwrite only what holds nobody's data.
  if (!isRetry && evidence.samples?.isBlank !== true)
    throw unsuitableTargetError(disk, file, whyUnsafe);
  const state = isRetry ? 'An earlier copy of this disk to it failed' : 'It reads blank';
  throw unsuitableTargetError(
    disk,
    file,
    whyUnsafe,
    `${state}. To use it: ${shell`--disk ${disk.name}=${file} --overwrite`}`,
  );
}

function whyUnsafeToOverwrite(
  { isDevice, writtenMs }: FoundImage,
  record: StoredImageRecord | null,
): string | null {
  if (isDevice) return 'it is a block device, so dwcp cannot tell whose data it holds';
  if (record === null) return 'the file exists and is not an earlier copy of this disk';
  if (record.state === 'here' && record.isReadOnly !== true) {
    return 'the VM ran with it and never migrated away, so it may hold the only copy of some writes';
  }
  const isUntouched = record.writtenMs === 0 || record.writtenMs === writtenMs;
  return isUntouched ? null : 'it was modified after the VM left';
}

function describeImageMismatch(disk: CopiedDisk, found: FoundImage): string | null {
  if (disk.isWholeFile && found.isDevice && found.fileBytes > disk.sizeBytes)
    return `it is too large, with ${found.fileBytes} bytes for a disk of ${disk.sizeBytes}`;
  if (disk.isWholeFile && !found.isDevice && !disk.mayOverwrite) return null;
  if (found.isDevice) {
    const neededBytes = requiredDeviceBytes(disk);
    if (found.fileBytes >= neededBytes) return null;
    return `it is too small, with ${found.fileBytes} bytes where the full disk takes ${neededBytes} as ${disk.format}`;
  }
  const format = found.qcow2 === null ? 'raw' : 'qcow2';
  if (format !== disk.format && !disk.isWholeFile)
    return `its format is ${format}, but the disk is ${disk.format}`;
  if (format === 'qcow2' && found.qcow2?.snapshots !== 0) return 'it has internal snapshots';
  const sizeBytes = virtualSizeOf(disk, found);
  if (sizeBytes === disk.sizeBytes) return null;
  const sizeWord = sizeBytes < disk.sizeBytes ? 'small' : 'large';
  return `it is too ${sizeWord}, with ${sizeBytes} bytes for a disk of ${disk.sizeBytes}`;
}

function virtualSizeOf({ format }: CopiedDisk, { fileBytes, qcow2 }: FoundImage): number {
  return format === 'raw' ? fileBytes : (qcow2?.sizeBytes ?? 0);
}

/** The size of a device that still holds the disk after the guest has written every block. */
function requiredDeviceBytes(disk: CopiedDisk): number {
  if (disk.format === 'raw') return disk.sizeBytes;
  const clusterBytes = disk.clusterBytes ?? QCOW2_OVERHEAD.clusterBytes;
  const dataClusters = Math.ceil(disk.sizeBytes / clusterBytes);
  const tableClusters = Math.ceil(
    (dataClusters * QCOW2_OVERHEAD.tableBytesPerCluster) / clusterBytes,
  );
  return (dataClusters + tableClusters + QCOW2_OVERHEAD.spareClusters) * clusterBytes;
}

function unsuitableTargetError(
  disk: CopiedDisk,
  file: string,
  why: string,
  hint = otherTargetHint(disk),
): DwcpError {
  const what = `disk "${disk.name}" cannot be written to ${file}: ${why}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
}
