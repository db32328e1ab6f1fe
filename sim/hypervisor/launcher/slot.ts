/** The `DestinationSlot` port on a simulated host. */

import type { QemuGuest } from '../../../src/hypervisors/qemu/guest/guest.ts';
import { destinationParametersOf } from '../../../src/hypervisors/qemu/launch/destination-parameters.ts';
import type { IncomingOptions } from '../../../src/ports/hypervisor.ts';
import type { DigestKey } from '../../../src/ports/memory.ts';
import type {
  DestinationSlot,
  DiskDeduplicationOffer,
  LaunchedQemu,
} from '../../../src/ports/qemu/launch.ts';
import type { QemuLaunch } from '../../../src/ports/qemu/launch-data.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../src/ports/vmm/feeder.ts';
import type { MigrationSettings } from '../../../src/ports/vmm/process.ts';
import type { DestinationRam, RamDigests } from '../../../src/ports/vmm/ram.ts';
import { assert } from '../../../src/util/assert.ts';
import { type Completion, DwcpError, succeeded } from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { attempt } from '../../../src/util/steps.ts';
import { SimRamFile } from '../direct/ram-file.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimRegion } from '../memory.ts';
import { simPageHost } from '../page-host.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { recordQemu } from '../qemu/run-directory.ts';
import { simQemuGuest } from '../source/guest.ts';
import { SHARED_RAM_ARGUMENT } from '../source/launch.ts';
import { simRamDigests } from '../source/memory.ts';
import { injectDestinationFaults } from './faults.ts';
import { SimFeeder } from './feeder.ts';

/**
 * A QEMU that starts while pages arrive takes as long as a real one, so the source is often ready
 * for the switchover in the meantime.
 */
const REPLACEMENT_US = [2_000, 600_000] as const;

export class SimSlot implements DestinationSlot {
  readonly isDirectOffered: boolean;
  readonly keepsRamOnQemuExit: boolean;
  readonly mayFillRamBeforeLaunch: boolean;
  readonly hasRamFromEarlierAttempt: boolean;
  readonly #guests: HostGuests;
  readonly #options: IncomingOptions<QemuLaunch>;
  readonly #diskFiles: readonly string[];
  readonly #settings: MigrationSettings | null;
  readonly #ram: SimRamFile | null;
  /** Every QEMU that was started here. The last one is current. */
  readonly #started: SimQemu[] = [];
  #isClosed = false;
  /** The RAM was mapped before the first QEMU started. */
  #isEarly = false;

  constructor(guests: HostGuests, options: IncomingOptions<QemuLaunch>) {
    const { description, former } = options;
    const parameters = destinationParametersOf(description.launch);
    const formerRam = former === undefined ? null : (guests.find(former.reference)?.ram ?? null);
    this.#guests = guests;
    this.#options = options;
    this.#settings = parameters.settings;
    this.#diskFiles = parameters.vm.drives.flatMap(({ medium }) => medium?.file ?? []);
    this.isDirectOffered = parameters.memory === 'direct';
    this.keepsRamOnQemuExit = parameters.args.includes(SHARED_RAM_ARGUMENT);
    this.mayFillRamBeforeLaunch = this.keepsRamOnQemuExit && guests.world.fillsEarly === true;
    this.hasRamFromEarlierAttempt = formerRam !== null;
    this.#ram = formerRam ?? (this.keepsRamOnQemuExit ? new SimRamFile(this.#pageCount) : null);
  }

  launch(done: Completion<LaunchedQemu>): void {
    const start = (): void => {
      const started = attempt(() => this.#start());
      if (!started.ok) return done(started);
      const { guest } = started.value;
      guest.settings.begin(this.#settings, (saved) => done(saved.ok ? started : saved));
    };
    const { description, onProgress } = this.#options;
    if (this.#started.length === 0 && !this.#isEarly)
      this.#guests.afterStartOf(description.name, onProgress, start);
    else this.#guests.later(REPLACEMENT_US, start);
  }

  #start(): LaunchedQemu & { readonly guest: QemuGuest } {
    const guests = this.#guests;
    const { world } = guests.host;
    const { description, epoch } = this.#options;
    assert(!this.#isClosed, 'a QEMU inherits RAM that is still open');
    if (world.buggify('a destination QEMU does not start') && this.#started.length > 0) {
      throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'QEMU did not start');
    }
    if (this.#isEarly && this.#started.length === 0) this.#startLate();
    const qemu = guests.startQemu({
      vm: description.name,
      pageCount: this.#pageCount,
      diskFiles: this.#diskFiles,
      ram: this.#ram,
      epoch,
      isIncoming: true,
    });
    recordQemu(qemu, 'stopped');
    const isAgain = this.#started.length > 0;
    world.sometimes(
      'a destination QEMU was started again on its RAM',
      isAgain && this.keepsRamOnQemuExit,
    );
    this.#started.push(qemu);
    injectDestinationFaults(guests, qemu, this.#options.mayPostcopy === true);
    return {
      guest: simQemuGuest(guests, qemu),
      streamPath: `${qemu.reference.socketPath}-incoming`,
      hasSharedRam: this.#ram !== null,
      connectNetworks: (connected) => guests.answer(connected, () => succeeded(undefined)),
    };
  }

  #startLate(): void {
    const { world } = this.#guests.host;
    const hasPages = this.#ram !== null && this.#ram.holes().size() < this.#pageCount;
    world.sometimes('pages arrived before their QEMU started', hasPages);
    if (!world.buggify('a destination QEMU refuses a VM whose pages have arrived')) return;
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'QEMU did not start');
  }

  killAll(done: Completion<void>): void {
    for (const qemu of this.#started) qemu.kill();
    this.#guests.answer(done, () => succeeded(undefined));
  }

  mapRam(): DestinationRam {
    const ram = this.#ram;
    assert(ram !== null, 'the RAM is shared');
    const hasPages = ram.holes().size() < ram.pageCount;
    const { world } = this.#guests.host;
    const hasDisks = (this.#options.description.disks ?? []).length > 0;
    world.sometimes('a destination QEMU took over former RAM', hasPages);
    world.sometimes('a VM with a disk kept its pages after an agent died', hasPages && hasDisks);
    this.#isEarly = this.#started.length === 0;
    const host = simPageHost(this.#guests, () => this.#qemu());
    return { host, region: new SimRegion(ram) };
  }

  openStreamFeeder(options: QemuFeederOptions): MigrationStreamFeeder {
    return new SimFeeder(this.#guests, options);
  }

  offerSharedDisks(): DiskDeduplicationOffer {
    return { secrets: {}, close: () => {} };
  }

  openDigests(key: DigestKey): RamDigests {
    return simRamDigests(this.#guests, () => this.#qemu(), key);
  }

  close(): void {
    this.#isClosed = true;
  }

  destroy(done: Completion<void>): void {
    this.close();
    this.killAll(done);
  }

  get #pageCount(): number {
    return this.#options.description.memoryBytes / PAGE_BYTES;
  }

  #qemu(): SimQemu {
    const qemu = this.#started.at(-1);
    assert(qemu !== undefined, 'the destination QEMU was launched');
    return qemu;
  }
}
