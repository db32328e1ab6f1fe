/**
 * Decides whether a migration may write to a target that exists already. Other contents do not
 * prove it to be another volume, because a live volume reads differently from moment to moment.
 */
import type { ImageRecord } from '../../ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../ports/vmm/disk-parameters.ts';
import type { FoundVolume, SourceVolume, UsedVolume, VolumeSamples } from '../../ports/volumes.ts';
import { shell } from '../../util/shell.ts';
import { areComparable, overlaps } from './identity.ts';

export interface TargetOverwriteEvidence {
  readonly found: FoundVolume;
  /** Null if the target was not read, or cannot be read past the page cache. */
  readonly samples: VolumeSamples | null;
  /** The migrating VM's volumes. */
  readonly sources: readonly SourceVolume[];
  readonly sourceEpoch: number;
  /** The volume of another VM that the target is, or overlaps with. */
  readonly overlappingUsedVolume: UsedVolume | null;
}

export interface Objection {
  readonly why: string;
  readonly hint: string;
}

/** The objection to a target that holds current data of a VM. No option overrides it. */
export function objectionToTargetInUse(
  disk: CopiedDisk,
  { found, sources, overlappingUsedVolume }: TargetOverwriteEvidence,
): Objection | null {
  const overlappingSource = sources.find(({ identity }) => overlaps(identity, found.identity));
  if (overlappingSource !== undefined) {
    const hint =
      overlappingSource.file === disk.file ? shareOrCopyHint(disk) : otherTargetHint(disk);
    return {
      why: `it has the identity of ${overlappingSource.file}, which the VM uses on the source`,
      hint,
    };
  }
  if (overlappingUsedVolume === null) return null;
  return {
    why: `"${overlappingUsedVolume.vm}" has its disk ${overlappingUsedVolume.file} there`,
    hint: otherTargetHint(disk),
  };
}

/** The objection to a target that is not proven to be another volume than the source. */
export function objectionToOverwrite(
  disk: CopiedDisk,
  evidence: TargetOverwriteEvidence,
): Objection | null {
  const { samples, sources } = evidence;
  const source = sourceVolumeOf(disk, evidence);
  if (hasComparableIdentities(disk, evidence)) return null;
  const objectionFor = (what: string): Objection => ({
    why: `${what}, and the storage gives no identity that tells it from a volume in use on another host`,
    hint: shareOrCopyHint(disk),
  });
  if (samples === null) return objectionFor('it cannot be read past the page cache');
  if (!samples.isBlank) return objectionFor('it holds data');
  if (disk.mayOverwrite && !source?.samples) return objectionFor('the source cannot be sampled');
  const similarSource = sources.find(
    (each) =>
      each.samples?.isBlank && (each === source || each.samples.summary === samples.summary),
  );
  return similarSource === undefined
    ? null
    : objectionFor(`it is as blank as ${similarSource.file} on the source`);
}

/** Whether the target is the device that the disk migrated away from, and still as it was left. */
export function isUnchangedFormerDevice(
  disk: CopiedDisk,
  record: ImageRecord,
  evidence: TargetOverwriteEvidence,
): boolean {
  const { found, samples, sourceEpoch } = evidence;
  if (record.state !== 'left' || record.label !== found.label) return false;
  if (samples === null || record.samples !== samples.summary) return false;
  // Samples miss most writes to a large device, so without the kernel's count the operator decides.
  const isProvablyUnmodified =
    samples.isWhole || (found.writes !== undefined && found.writes === record.writes);
  if (!isProvablyUnmodified && !disk.mayOverwrite) return false;
  if (record.epoch === sourceEpoch || hasComparableIdentities(disk, evidence)) return true;
  // The disk may have returned to this volume through a third host. A volume that has not changed
  // since it was left would then read the same on the source.
  return (sourceVolumeOf(disk, evidence)?.samples ?? samples).summary !== samples.summary;
}

/** Whether the device passed these checks for an unfinished copy from the VM's present host. */
export function isPartlyCopiedDevice(
  record: ImageRecord,
  evidence: TargetOverwriteEvidence,
): boolean {
  const { found, sourceEpoch } = evidence;
  const isSameDevice = found.identity.isDevice && record.label === found.label;
  return isSameDevice && record.state === 'arriving' && record.epoch > sourceEpoch;
}

export function otherTargetHint({ name, isWholeFile }: CopiedDisk): string {
  if (isWholeFile)
    return "A stopped VM's files keep their paths, so make that path free on the destination, in a directory that exists.";
  return `Name another target: ${shell`--disk ${name}=PATH`}.`;
}

function shareOrCopyHint({ name, file }: CopiedDisk): string {
  return `If both hosts see one volume as ${file}, pass ${shell`--disk ${name}=shared`}, or declare it with ${shell`--shared-disk ${file}`}. Otherwise name a new file, or a new and zeroed volume: ${shell`--disk ${name}=PATH`}.`;
}

function hasComparableIdentities(disk: CopiedDisk, evidence: TargetOverwriteEvidence): boolean {
  const source = sourceVolumeOf(disk, evidence);
  return source !== undefined && areComparable(source.identity, evidence.found.identity);
}

function sourceVolumeOf(
  disk: CopiedDisk,
  { sources }: TargetOverwriteEvidence,
): SourceVolume | undefined {
  return sources.find(({ file }) => file === disk.file);
}
