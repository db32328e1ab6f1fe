/** The `ProcessInspector` port on a simulated host. */
import type { HostProcess, OpenVolume, ProcessInspector } from '../../../src/ports/writers.ts';
import { succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimImage } from './image.ts';
import { storageOf } from './storage.ts';
import { describeImage } from './volumes.ts';

const ANSWER_US = 200;

export function simProcessInspector(guests: HostGuests): ProcessInspector {
  const { host } = guests;
  const list = (): readonly HostProcess[] =>
    [
      ...guests.liveProcesses.map(({ pid, block }) => ({ pid, images: block.images })),
      ...storageOf(host).strayWriters,
    ].map(({ pid, images }) => ({
      pid,
      startTicks: pid,
      program: 'qemu',
      qemuArgs: images.length === 0 ? null : [],
      isContained: false,
      files: images.map(openVolumeOf),
    }));
  return {
    list: (skippedPids, done) =>
      void host.after(ANSWER_US, 'processes', () =>
        done(succeeded(list().filter(({ pid }) => !skippedPids.includes(pid)))),
      ),
    resolve: (path, done) =>
      void host.after(ANSWER_US, 'volume', () => {
        const image = storageOf(host).find(path);
        done(succeeded(image ? openVolumeOf(image) : {}));
      }),
  };
}

function openVolumeOf(image: SimImage): OpenVolume {
  const { identity, localId } = describeImage(image);
  return { identity, localId, realPath: image.path };
}
