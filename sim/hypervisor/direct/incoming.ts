/**
 * A simulated twin around the shipped `ArrivingMemory`, in the order of `src/hypervisors/qemu/incoming.ts`.
 * A twin that dies before its devices come is started again on the same file.
 */
import { attempt } from '../../../src/hypervisors/page-rounds.ts';
import type { LandedDigests } from '../../../src/hypervisors/qemu/digests/landed-digests.ts';
import { ArrivingMemory } from '../../../src/hypervisors/qemu/direct/arriving.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../../src/ports/hypervisor.ts';
import { type Completion, type DwcpError, succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimRegion } from '../memory.ts';
import { simPageHost } from '../page-host.ts';
import { QemuIncoming } from '../qemu-incoming.ts';
import { withTwin } from '../qemu-twin.ts';
import type { SimRamFile } from './ram-file.ts';

const EARLY_DEATH_US = [100, 100_000] as const;

export class DirectIncoming implements IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  readonly keepsPages = true;
  readonly #guests: HostGuests;
  readonly #options: IncomingOptions;
  readonly #ram: SimRamFile;
  readonly #arriving: ArrivingMemory;
  #twin: QemuIncoming;
  #landed: LandedDigests | null = null;
  #isReplacing = false;
  #isOver = false;

  constructor(guests: HostGuests, options: IncomingOptions, ram: SimRamFile) {
    this.#guests = guests;
    this.#options = options;
    this.#ram = ram;
    this.#twin = this.#startTwin();
    const host = simPageHost(guests, this.#twin.guest.process);
    this.#arriving = new ArrivingMemory(
      { host, holes: () => ram.holes(), region: new SimRegion(ram) },
      options,
    );
    const isEmpty = this.#arriving.wasEmpty;
    this.endpoint = { memory: 'direct', isEmpty, holdsPages: !isEmpty };
    const { world } = guests.host;
    world.sometimes('a twin took over the RAM of a former twin', !isEmpty);
    if (!world.buggify('a waiting twin dies')) return;
    guests.later(EARLY_DEATH_US, () => {
      if (!this.#isOver && !this.#twin.hasBegun) this.#twin.guest.process.kill();
    });
  }

  get reference(): GuestReference {
    return this.#twin.reference;
  }

  loaded(done: Completion<void>): void {
    this.#arriving.revoke();
    this.#twin.loaded(done);
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const digests = attempt(
      () => this.#landed?.(firstPage, pageCount) ?? this.#arriving.digests(firstPage, pageCount),
    );
    this.#guests.answer(done, () => digests);
  }

  held(firstPage: number, pageCount: number, key: Uint8Array, done: Completion<Uint8Array>): void {
    const hashes = this.#arriving.held(firstPage, pageCount, key);
    this.#guests.answer(done, () => succeeded(hashes));
  }

  suspend(done: Completion<Guest>): void {
    this.#close();
    this.#guests.answer(done, () => succeeded(this.#twin.guest));
  }

  resume(done: Completion<Guest>): void {
    this.#twin.resume((resumed) => {
      if (!resumed.ok) return done(resumed);
      this.#guests.host.world.sometimes('a QEMU arrived by the direct road');
      if (this.#options.verify === 'after') this.#landed = this.#arriving.landedDigests();
      this.#close();
      done(resumed);
    });
  }

  discard(done: Completion<void>): void {
    this.#close();
    this.#twin.discard(done);
  }

  #startTwin(): QemuIncoming {
    const options = { ...this.#options, onFailure: (error: DwcpError) => this.#twinFailed(error) };
    return withTwin(this.#guests, options, this.#ram, (guest) => new QemuIncoming(guest, options));
  }

  #twinFailed(error: DwcpError): void {
    const isLink = error.code === 'ERR_DWCP_PEER_UNREACHABLE';
    if (isLink || this.#twin.hasBegun) return this.#options.onFailure(error);
    if (this.#isReplacing) return;
    this.#isReplacing = true;
    this.#twin.guest.process.kill();
    this.#guests.afterStart(() => this.#replace(error));
  }

  #replace(death: DwcpError): void {
    if (this.#isOver) return;
    if (this.#twin.hasBegun) return this.#options.onFailure(death);
    this.#twin.close();
    const started = attempt(() => this.#startTwin());
    if (!started.ok) return this.#options.onFailure(started.error);
    this.#twin = started.value;
    this.#isReplacing = false;
    this.#guests.host.world.sometimes('a twin was started again on its RAM');
    this.#options.onReplaced?.(this.reference, death.message);
  }

  #close(): void {
    this.#isOver = true;
    this.#twin.close();
    this.#arriving.close();
  }
}
