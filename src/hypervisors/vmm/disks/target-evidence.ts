/** Reads what `chooseTargets` must know about the volumes that a migration would write to. */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { ImageFingerprints, ImageStore } from '../../../ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { FoundVolume, UsedVolume, VolumeInspector } from '../../../ports/volumes.ts';
import {
  listReusableFileCandidates,
  writtenTargetFiles,
} from '../../../protocols/vmm/disks/targets.ts';
import { mayBeUsedVolume, overlaps } from '../../../protocols/volumes/identity.ts';
import type { TargetOverwriteEvidence } from '../../../protocols/volumes/overwrite.ts';
import { call, type Steps, trySteps } from '../../../util/steps.ts';
import { isHang } from '../../storage/failed-reads.ts';
import { findUserOf, findVolume, readVolumeSamples } from '../volumes/inspect.ts';
import { decide } from './decide.ts';
import { applyImageChanges } from './image-changes.ts';

type Host = ImageStore & { readonly volumes: VolumeInspector };

export interface TargetImageFindings {
  readonly fingerprints: ImageFingerprints;
  /** For each target that exists, by its path. */
  readonly evidence: ReadonlyMap<string, TargetOverwriteEvidence>;
}

export function* examineTargets(
  host: Host,
  copied: readonly CopiedDisk[],
  description: GuestDescription,
  keepsSourcePaths: boolean,
): Steps<TargetImageFindings> {
  const { files, volumes } = host;
  const { logged } = description;
  const sourceEpoch = logged?.sourceEpoch ?? Number.POSITIVE_INFINITY;
  let otherVmVolumes: readonly UsedVolume[] | undefined;
  const { sourceVolumes } = description.launch;
  const reusableFileCandidates = copied.flatMap(listReusableFileCandidates);
  const fingerprints = new Map(
    yield* call<ImageFingerprints>((done) => files.sample(reusableFileCandidates, done)),
  );
  // An overlay on another VM's disk would be corrupt after that VM's next start.
  for (const { file, likeness } of copied.flatMap(({ bases }) => bases)) {
    if (fingerprints.get(file) !== likeness || logged === undefined) continue;
    otherVmVolumes ??= yield* logged.volumesOfOtherVms();
    const written = otherVmVolumes.filter(({ isWritten }) => isWritten);
    if ((yield* findUserOf(volumes, file, written)) !== undefined) fingerprints.delete(file);
  }
  const evidence = new Map<string, TargetOverwriteEvidence>();
  for (const disk of copied) {
    const [file] = yield* decide(host, (view) =>
      writtenTargetFiles([disk], fingerprints, { ...view, vm: description.name, keepsSourcePaths }),
    );
    const foundVolume = file === undefined ? null : yield* findVolume(volumes, file);
    if (file === undefined || foundVolume === null) continue;
    otherVmVolumes ??= logged === undefined ? [] : yield* logged.volumesOfOtherVms();
    const mayLoseData = foundVolume.identity.isDevice || disk.mayOverwrite === true;
    // A return to a file that dwcp has a record of should not wait for samples.
    const needsThoroughCheck =
      mayLoseData ||
      (yield* decide(host, ({ records }) => records.recordsOfFiles([file]).length === 0));
    const conflictingVolume =
      otherVmVolumes.find(
        ({ identity }) =>
          identity !== null && mayBeUsedVolume(foundVolume, identity, needsThoroughCheck),
      ) ??
      (needsThoroughCheck
        ? yield* findUsedVolumeByPath(volumes, otherVmVolumes, foundVolume, mayLoseData)
        : null);
    const samples = needsThoroughCheck ? yield* readVolumeSamples(volumes, file, 'thorough') : null;
    evidence.set(file, {
      found: foundVolume,
      samples,
      sources: sourceVolumes,
      sourceEpoch,
      overlappingUsedVolume: conflictingVolume,
    });
  }
  return { fingerprints, evidence };
}

/**
 * Notes how the devices that a VM has left read now. They have no modification time that would
 * show, when the VM returns, whether somebody else has used them.
 */
export function* recordVacatedDevices(host: Host, images: readonly string[]): Steps<void> {
  const { volumes } = host;
  const devices = yield* decide(host, ({ files }) => images.filter((file) => files.isDevice(file)));
  for (const file of devices) {
    const samples = (yield* readVolumeSamples(volumes, file, 'thorough'))?.summary;
    const { label, writes } = (yield* findVolume(volumes, file)) ?? {};
    yield* applyImageChanges(host, ({ records }) => {
      const [record] = records.recordsOfFiles([file]);
      if (record?.state !== 'left') return [];
      return [{ type: 'writeRecord', record: { ...record, label, samples, writes } }];
    });
  }
}

/**
 * The target has just answered, so a volume on hung storage is another one, unless its path is a
 * link. That doubt refuses only a target that may be overwritten.
 */
function* findUsedVolumeByPath(
  host: VolumeInspector,
  usedVolumes: readonly UsedVolume[],
  { localId, identity }: FoundVolume,
  mayLoseData: boolean,
): Steps<UsedVolume | null> {
  for (const volume of usedVolumes.filter(
    ({ isIdentifiedByLocalPath }) => isIdentifiedByLocalPath,
  )) {
    const lookup = yield* trySteps(findVolume(host, volume.file));
    if (!lookup.ok && (mayLoseData || !isHang(lookup.error))) throw lookup.error;
    const other = lookup.ok ? lookup.value : null;
    if (other && (other.localId === localId || overlaps(other.identity, identity))) return volume;
  }
  return null;
}
