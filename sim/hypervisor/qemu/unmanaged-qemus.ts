/** The QEMUs of a simulated host, as a command without an agent finds them. */
import type { UnmanagedQemus } from '../../../src/hypervisors/qemu/guest/power-buttons.ts';
import { failed, succeeded } from '../../../src/util/errors.ts';
import { type HostGuests, processGoneError } from '../host-guests.ts';
import { SimQemuProcess } from './process.ts';
import { SimQemu } from './qemu.ts';

export function unmanagedQemus(guests: HostGuests): UnmanagedQemus {
  return {
    clock: guests.host.clock,
    list: () =>
      guests.liveProcesses.flatMap(({ kind, reference }) =>
        kind === 'qemu' ? reference.socketPath : [],
      ),
    connect: (path, done) =>
      guests.answer(done, () => {
        const qemu = guests.liveProcesses.find(({ reference }) => reference.socketPath === path);
        return qemu instanceof SimQemu
          ? succeeded(new SimQemuProcess(guests, qemu))
          : failed(processGoneError(path));
      }),
  };
}
