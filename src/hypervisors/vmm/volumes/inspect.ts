/** The calls of `VolumeInspector` as steps. */
import type {
  BlockSamples,
  FoundVolume,
  IdentifiedVolume,
  ProbeTokenPurpose,
  SampleDepth,
  UsedVolume,
  VolumeInspector,
  VolumeSamples,
} from '../../../ports/volumes.ts';
import { mayBeUsedVolume } from '../../../protocols/volumes/identity.ts';
import { call, type Steps } from '../../../util/steps.ts';

export function findVolume(host: VolumeInspector, file: string): Steps<FoundVolume | null> {
  return call((done) => host.find(file, done));
}

/** The first of the `used` volumes that this host's `file` may be. */
export function* findUserOf(
  host: VolumeInspector,
  file: string,
  used: readonly UsedVolume[],
): Steps<UsedVolume | undefined> {
  const found = yield* findVolume(host, file);
  return used.find(
    (each) =>
      (each.file === file && each.isIdentifiedByLocalPath) ||
      (found !== null && each.identity !== null && mayBeUsedVolume(found, each.identity, true)),
  );
}

/** False if that cannot be told cheaply. `localId` is from an earlier `findVolume`. */
export function* isVolumeUnchanged(
  host: VolumeInspector,
  { file, identity: { isDevice, probe } }: IdentifiedVolume,
  localId: string | undefined,
): Steps<boolean> {
  if (host.isUnchanged === undefined || localId === undefined || isDevice) return false;
  return yield* call<boolean>((done) => host.isUnchanged?.(file, { localId, probe }, done));
}

export function readVolumeSamples(
  host: VolumeInspector,
  file: string,
  depth: SampleDepth,
): Steps<VolumeSamples | null> {
  return call((done) => host.sample(file, depth, done));
}

export function readBlockSamples(
  host: VolumeInspector,
  file: string,
  offsets: readonly number[],
): Steps<BlockSamples | null> {
  return call((done) => host.sampleBlocks(file, offsets, done));
}

/** Leaves out what is no volume of this host. With a `purpose`, each file gets a fresh probe. */
export function* identifyVolumes(
  host: VolumeInspector,
  files: readonly string[],
  purpose?: ProbeTokenPurpose,
): Steps<readonly IdentifiedVolume[]> {
  const volumes: IdentifiedVolume[] = [];
  for (const file of new Set(files)) {
    const foundVolume = yield* findVolume(host, file);
    if (foundVolume === null) continue;
    const probe = purpose
      ? yield* call<string | null>((done) => host.writeProbeToken(file, purpose, done))
      : null;
    volumes.push({ file, identity: { ...foundVolume.identity, probe } });
  }
  return volumes;
}
