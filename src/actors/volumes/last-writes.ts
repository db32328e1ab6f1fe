/** Checks that another host's volumes have a guest's last writes, at a switchover and before a start. */
import { isHang } from '../../hypervisors/storage/failed-reads.ts';
import { readBlockSamples, readVolumeSamples } from '../../hypervisors/vmm/volumes/inspect.ts';
import type { BlockSamples, IdentifiedVolume, VolumeInspector } from '../../ports/volumes.ts';
import type { WriteWatch } from '../../ports/write-watch.ts';
import {
  differingPositions,
  holdsOtherData,
  offsetsToSample,
} from '../../protocols/volumes/last-writes.ts';
import { runSteps, type Steps, tryCall } from '../../util/steps.ts';
import type { ComparedVolume } from './comparison.ts';
import { type MigrationRoute, notSharedError, type SharedVolume } from './migration.ts';
import type { VolumeQuery } from './requests.ts';

/**
 * By now the VM has flushed its last write, and the destination's hooks have activated what was
 * missing. Throws at a difference, and returns a warning for each device whose check is weak.
 */
export function* compareFlushedVolumes(
  route: MigrationRoute,
  volumes: readonly SharedVolume[],
  writes: WriteWatch | undefined,
): Steps<readonly string[]> {
  const { host, from, to } = route;
  const queries: VolumeQuery[] = [];
  for (const volume of volumes) {
    const blocks = yield* sampleLastWrites(host, volume.file, writes);
    const samples = volume.isProven ? null : yield* readVolumeSamples(host, volume.file, 'quick');
    queries.push({ ...volume, digests: samples?.digests, blocks: blocks ?? undefined });
  }
  const warnings: string[] = [];
  for (const volume of yield* route.compareVolumes(queries)) {
    const { file, identity, isProven, verdict, differingBlocks } = volume;
    if (!isProven && verdict === 'different')
      throw notSharedError(route, file, 'is another volume');
    if (!isProven && verdict === 'missing') throw notSharedError(route, file, 'is missing');
    if (yield* hasOtherSamples(host, volume)) throw notSharedError(route, file, 'holds other data');
    if (yield* hasOtherBlocks(host, volume))
      throw notSharedError(route, file, "lacks the guest's last writes");
    if (!identity.isDevice) continue;
    const what = `the guest's last writes to ${file} were not compared on ${from} and ${to}`;
    if (differingBlocks === undefined) warnings.push(`${what}: an agent may not read the device`);
    else if (!writes?.lastWritesTo(file).areKnown)
      warnings.push(`${what}, only a few other blocks: dwcp does not know where they are`);
  }
  return warnings;
}

export function sampleLastWrites(
  host: VolumeInspector,
  file: string,
  writes: WriteWatch | undefined,
): Steps<BlockSamples | null> {
  return readBlockSamples(host, file, offsetsToSample(writes?.lastWritesTo(file).offsets ?? []));
}

/**
 * This host's samples, if they differ from those of the VM's stop. Storage that hangs refuses the
 * start. Another failure only goes to `onUnreadable`, because a hook may yet activate the volume.
 */
export function* samplesChangedSince(
  host: VolumeInspector,
  { file, offsets, digests }: BlockSamples,
  onUnreadable: (why: string) => void,
): Steps<BlockSamples | null> {
  const read = yield* tryCall<BlockSamples | null>((done) =>
    host.sampleBlocks(file, offsets, done),
  );
  if (read.ok && read.value !== null)
    return differingPositions(digests, read.value.digests).length > 0 ? read.value : null;
  if (!read.ok && isHang(read.error)) throw read.error;
  onUnreadable(
    read.ok ? 'it is missing, or the agent cannot read it uncached' : read.error.message,
  );
  return null;
}

/** Whether the other host of `route` reads the same now, as it does after an offline edit. */
export function* peerHasBlocks(
  { host, compareVolumes }: MigrationRoute,
  volume: IdentifiedVolume,
  blocks: BlockSamples,
): Steps<boolean> {
  const compared = yield* tryCall<readonly ComparedVolume[]>((done) =>
    runSteps(host.clock, compareVolumes([{ ...volume, isProven: true, blocks }]), done),
  );
  const [answer] = compared.ok ? compared.value : [];
  return answer?.differingBlocks !== undefined && !(yield* hasOtherBlocks(host, answer));
}

function* hasOtherSamples(
  host: VolumeInspector,
  { file, differing, digests = [] }: ComparedVolume,
): Steps<boolean> {
  if (differing.length === 0) return false;
  const later = yield* readVolumeSamples(host, file, 'quick');
  return holdsOtherData(differing, digests, later?.digests);
}

function* hasOtherBlocks(
  host: VolumeInspector,
  { file, blocks, differingBlocks }: ComparedVolume,
): Steps<boolean> {
  if (blocks === undefined || !differingBlocks?.positions.length) return false;
  const later = yield* readBlockSamples(host, file, blocks.offsets);
  return holdsOtherData(differingBlocks.positions, blocks.digests, later?.digests);
}
