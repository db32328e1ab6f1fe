/** The `SourceMemory` port over the QEMU model. */

import { passThroughCarrier } from '../../../src/hypervisors/vmm/carrier.ts';
import type { DigestKey } from '../../../src/ports/memory.ts';
import type { SourceMemory } from '../../../src/ports/qemu/guest.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../../../src/ports/vmm/carrier.ts';
import type { RamDigests, TrackedRam } from '../../../src/ports/vmm/ram.ts';
import { assert } from '../../../src/util/assert.ts';
import { succeeded } from '../../../src/util/errors.ts';
import { attempt } from '../../../src/util/steps.ts';
import { type HostGuests, requireAlive } from '../host-guests.ts';
import { type SimMemory, SimRegion } from '../memory.ts';
import { simPageHost } from '../page-host.ts';
import type { SimQemuProcess } from '../qemu/process.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { trackWritesInSlices } from '../write-tracker.ts';

const TRANSFER_DELAY_US = [10, 5_000] as const;

export function simSourceMemory(guests: HostGuests, process: SimQemuProcess): SourceMemory {
  const { qemu } = process;
  const host = simPageHost(guests, () => qemu);
  return {
    host,
    trackRam: (done) => guests.answer(done, () => attempt(() => track(guests, process))),
    openDigests: ({ digestKey }, done) =>
      guests.answer(done, () =>
        succeeded({
          ...simRamDigests(guests, () => requireAlive(qemu), digestKey),
          coverageWarning: null,
        }),
      ),
    openPageCarrier: (options) => pageCarrier(guests, qemu, options),
    openByteCarrier: (options) => passThroughCarrier(options, (run) => host.later(run)),
    enableSharedDiskReferences: (_options, done) => guests.answer(done, () => succeeded(() => {})),
  };
}

export function simRamDigests(
  guests: HostGuests,
  qemu: () => { readonly memory: SimMemory },
  key: DigestKey,
): RamDigests {
  return {
    read: (firstPage, pageCount, done) =>
      guests.answer(done, () => attempt(() => qemu().memory.runs(firstPage, pageCount, key))),
    close: () => {},
  };
}

function track(guests: HostGuests, process: SimQemuProcess): TrackedRam {
  const { qemu } = process;
  const { ram } = qemu;
  assert(ram !== null, 'only shared RAM takes the direct path');
  return {
    region: new SimRegion(ram, () => qemu.catchUp()),
    tracker: trackWritesInSlices(guests, qemu),
    mayUseDirectIo: () => true,
    checkSharedRamExcluded: (done) =>
      process.execute('query-migrate', {}, (query) =>
        done(query.ok ? succeeded(undefined) : query),
      ),
  };
}

/**
 * The real carrier parses QEMU's stream in native code. This one forwards it unparsed, and mimics
 * what the state machines can observe: it notices the end of the stream, and takes time to drain.
 */
export function pageCarrier(
  guests: HostGuests,
  qemu: SimQemu | null,
  options: CarrierOptions,
): MigrationStreamCarrier {
  const { world } = guests.host;
  const later = (run: () => void): void => guests.later(TRANSFER_DELAY_US, run);
  const whole = passThroughCarrier(options, later);
  if (qemu !== null) qemu.onWritten = options.onWritten;
  world.sometimes("pages were sent outside QEMU's stream");
  return {
    ...whole,
    close: () => {
      if (qemu !== null) qemu.onWritten = () => {};
      whole.close();
    },
  };
}
