/** The `VolumeInspector` port on a simulated host. */
import type { FoundVolume, VolumeInspector, VolumeSamples } from '../../../src/ports/volumes.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { SimHost } from '../../world/world.ts';
import type { SimImage } from './image.ts';
import { storageOf } from './storage.ts';

const ANSWER_US = 200;

export function simVolumeHost(host: SimHost): VolumeInspector {
  const answer = <T>(
    file: string,
    from: (image: SimImage) => T | null,
    done: Completion<T | null>,
  ): void => {
    const storage = storageOf(host);
    host.after(ANSWER_US, 'volume', () =>
      storage.hangs.pass([file], done, () => {
        const image = storage.find(file);
        done(succeeded(image && from(image)));
      }),
    );
  };
  return {
    clock: host.clock,
    machine: host.name,
    find: (file, done) => answer(file, describeImage, done),
    writeProbeToken: (file, _purpose, done) => answer(file, addProbe, done),
    sample: (file, _depth, done) => answer(file, sample, done),
    sampleBlocks: (file, offsets, done) =>
      answer(
        file,
        (image) => ({
          file,
          offsets,
          digests: offsets.map((at) => digestOf(image, at / PAGE_BYTES)),
        }),
        done,
      ),
  };
}

export function describeImage({
  kind,
  identity: localId,
  inode: number,
  probes,
}: SimImage): FoundVolume {
  const isDevice = kind !== 'file';
  const issued = kind === 'lun' ? [`wwid:${localId}`] : [];
  const inode = isDevice ? null : { number, bornNs: null };
  const identity = { isDevice, issued, inode, probe: null };
  return { identity, localId, label: '', probes: isDevice ? null : [...probes] };
}

function addProbe({ kind, identity, probes }: SimImage): string | null {
  if (kind !== 'file') return null;
  const token = `${identity} probe ${probes.length}`;
  probes.push(token);
  return token;
}

function digestOf(image: SimImage, page: number): string {
  return page < image.pageCount ? Buffer.from(image.hashes(page, 1)).toString('hex') : '';
}

function sample(image: SimImage): VolumeSamples {
  const digests = Array.from({ length: image.pageCount }, (_, page) => digestOf(image, page));
  return {
    isWhole: true,
    digests,
    summary: digests.join(),
    isBlank: image.bytes.every((byte) => byte === 0),
  };
}
