/** The `DomainRam` port: the direct path's access to the RAM files of modelled domains. */
import { passThroughCarrier } from '../../../src/hypervisors/vmm/carrier.ts';
import type { DeviceStateCarrier, DomainRam } from '../../../src/ports/libvirt/memory.ts';
import type { CarrierOptions } from '../../../src/ports/vmm/carrier.ts';
import { assert } from '../../../src/util/assert.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { LocalEnd } from '../../transport/bulk/local-socket.ts';
import type { SimRamFile } from '../direct/ram-file.ts';
import { type HostGuests, requireAlive } from '../host-guests.ts';
import { SimRegion } from '../memory.ts';
import { simPageHost } from '../page-host.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { Channel, FEATURE, type Frame, RECORD, record } from '../qemu/stream.ts';
import { trackWritesInSlices } from '../write-tracker.ts';

const FREE_BYTES = 2 ** 30;
const TRANSFER_DELAY_US = [10, 5_000] as const;

export function simDomainRam(guests: HostGuests, qemuOf: (pid: number) => SimQemu): DomainRam {
  const ramOf = (qemu: SimQemu): SimRamFile => {
    assert(qemu.ram !== null, 'only shared RAM takes the direct path');
    requireAlive(qemu);
    return qemu.ram;
  };
  return {
    host: simPageHost(guests, () => {
      throw new Error('a domain keeps no pages of an earlier attempt');
    }),
    find: (pid) => {
      const { ram, isAlive } = qemuOf(pid);
      if (ram === null || !isAlive) return null;
      return { layout: `pc.ram ${ram.pageCount}`, sizeBytes: ram.pageCount * PAGE_BYTES };
    },
    findDirectPathObstacle: (_process, done) => guests.answer(done, () => succeeded(null)),
    trackWrites: (pid) => {
      const qemu = qemuOf(pid);
      const ram = ramOf(qemu);
      const region = new SimRegion(ram, () => qemu.catchUp());
      return { region, tracker: trackWritesInSlices(guests, qemu), mayUseDirectIo: () => true };
    },
    map: (pid) => {
      const qemu = qemuOf(pid);
      const ram = ramOf(qemu);
      const host = simPageHost(guests, () => qemu);
      return { host, region: new SimRegion(ram) };
    },
    openDeviceStateCarrier: (options, onPaused) => deviceCarrier(guests, options, onPaused),
    hasKsmMergedPages: () => guests.host.world.buggify('KSM has merged pages of a domain'),
    restrictRamFiles: () => {},
    offer: () => {
      const isFull = guests.host.world.buggify("the tmpfs for domains' RAM is full");
      const directory = { path: '/run/ram', freeBytes: isFull ? 0 : FREE_BYTES };
      const hasTransparentHugePages = guests.host.world.buggify(
        'shared RAM would cost a domain its huge pages',
      );
      const allowed = { sharedRamSetting: null, directUnderKvm: true, canTrackWrites: true };
      return { ...allowed, hasTransparentHugePages, freeMemoryBytes: FREE_BYTES, directory };
    },
  };
}

/** Takes the trace of `x-ignore-shared` out of the stream, and holds the device state back. */
function deviceCarrier(
  guests: HostGuests,
  options: CarrierOptions,
  onPaused: () => void,
): DeviceStateCarrier {
  const { sockets } = guests;
  const listenPath = `${options.listenPath}.filtered`;
  const whole = passThroughCarrier({ ...options, listenPath }, (run) =>
    guests.later(TRANSFER_DELAY_US, run),
  );
  const ends: LocalEnd[] = [];
  let release = (): void => {};
  sockets.listen(options.listenPath, 'agent', (near) => {
    const far = sockets.connect(listenPath, 'agent');
    if (far === null) return near.close();
    ends.push(near, far);
    const from = new Channel(near);
    const pass = ({ type, value, body }: Frame): void => {
      far.write(
        record(type, type === RECORD.header ? value & ~FEATURE.ignoresShared : value, body),
      );
    };
    near.subscribe(() => {
      for (let next = from.readRecord(); next !== null; next = from.readRecord()) {
        const frame = next;
        if (frame.type !== RECORD.devices) pass(frame);
        else {
          release = () => pass(frame);
          onPaused();
        }
      }
      if (near.isAtEnd) far.end();
    });
    far.subscribe(() => {
      if (far.unreadBytes > 0) near.write(far.read(far.unreadBytes));
      if (far.isAtEnd) near.close();
    });
  });
  return {
    ...whole,
    release: () => release(),
    close: () => {
      sockets.unlisten(options.listenPath);
      for (const end of ends) end.close();
      whole.close();
    },
  };
}
