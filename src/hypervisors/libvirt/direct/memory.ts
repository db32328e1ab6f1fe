/** Chooses the data path for a running domain's RAM, and undoes what the direct path set in QEMU. */
import type { Timer } from '../../../ports/clock.ts';
import type {
  MemoryPath,
  MigrationRequestOptions,
  OutgoingMigration,
  OutgoingOptions,
} from '../../../ports/hypervisor.ts';
import {
  checkMayGain,
  deviceObstacle,
  privateRamReason,
} from '../../../protocols/libvirt/direct/backing.ts';
import type { RamTerms } from '../../../protocols/libvirt/direct/terms.ts';
import type { XmlElement } from '../../../protocols/libvirt/xml.ts';
import { unholdable } from '../../../protocols/migration/unholdable.ts';
import { setCapabilities } from '../../../protocols/qemu/settings.ts';
import { chooseDataPath } from '../../../protocols/qemu/source/data-path.ts';
import { call, type Steps } from '../../steps.ts';
import { DirectDomainOutgoing, type DirectParts, type OpenDevices } from './outgoing.ts';

const INCLUDE_RAM = setCapabilities({ 'x-ignore-shared': false });
const FIRST_RETRY_MS = 20;
const LAST_RETRY_MS = 1_000;

export interface DescribedRam {
  readonly launch: RamTerms;
  /** The size of the shared RAM with its memory modules, if it is offered for the direct path. */
  readonly memoryBytes: number | null;
}

export class DomainMemory {
  readonly #parts: DirectParts;
  #path: MemoryPath | null = null;
  /** Counts the calls that supersede a `restore` in progress. */
  #generation = 0;
  #retry: Timer | null = null;
  readonly #onRestored: (() => void)[] = [];

  constructor(parts: DirectParts) {
    this.#parts = parts;
  }

  /** The data path as of the last `describe`. */
  get path(): MemoryPath | null {
    return this.#path;
  }

  *describe(domain: XmlElement, wishes: MigrationRequestOptions): Steps<DescribedRam> {
    const { ram, process } = this.#parts;
    const { hold = false, sharedRam: gainsSharedRam = false, mayGoDirect = () => true } = wishes;
    if (gainsSharedRam) checkMayGain(domain);
    const shared = ram.find(process.reference.pid);
    const obstacle =
      shared === null
        ? privateRamReason(domain)
        : (deviceObstacle(domain) ??
          (yield* call<string | null>((done) => ram.obstacle(process, done))));
    const facts = { obstacle, isFlagOn: mayGoDirect, mayPostcopy: false, prepared: null };
    this.#path = chooseDataPath(facts).memory;
    const { reason } = this.#path;
    if (hold && reason !== null) throw unholdable(process.reference.name, reason);
    const offered = reason === null ? shared : null;
    return {
      launch: { ramLayout: offered?.layout ?? null, gainsSharedRam },
      memoryBytes: offered?.sizeBytes ?? null,
    };
  }

  *openDirect(options: OutgoingOptions, openDevices: OpenDevices): Steps<OutgoingMigration> {
    // An earlier migration's `restore` must not undo what this one sets. Its abort restores again.
    this.stopRestoring();
    const outgoing = new DirectDomainOutgoing(this.#parts, options, (done) => this.restore(done));
    return yield* call<OutgoingMigration>((done) => outgoing.open(openDevices, done));
  }

  /**
   * Turns `x-ignore-shared` off, with which `virsh managedsave` would save no RAM. Call it whenever
   * the domain may have been left by a migration. QEMU refuses until its migration has ended, and
   * libvirtd may be down, so this goes on trying after `done`, which comes within two seconds of
   * the first answer.
   */
  restore(done: () => void = () => {}): void {
    const { ram, process } = this.#parts;
    this.stopRestoring();
    if (ram.find(process.reference.pid) === null) return ram.host.later(done);
    this.#onRestored.push(done);
    this.#includeRam(FIRST_RETRY_MS);
  }

  stopRestoring(): void {
    this.#generation += 1;
    this.#retry?.cancel();
    this.#reportRestored();
  }

  #includeRam(retryMs: number): void {
    const { process, clock } = this.#parts;
    // A command for a frozen QEMU would block the domain in libvirt. Thawing it restores again.
    if (process.exitError() !== null || process.isFrozen()) return this.#reportRestored();
    const generation = this.#generation;
    process.execute(INCLUDE_RAM.command, INCLUDE_RAM.args, (outcome) => {
      if (generation !== this.#generation) return;
      if (outcome.ok || retryMs === LAST_RETRY_MS) this.#reportRestored();
      if (outcome.ok) return;
      this.#retry = clock.setTimer(clock.nowUs() + retryMs * 1000, () =>
        this.#includeRam(Math.min(2 * retryMs, LAST_RETRY_MS)),
      );
    });
  }

  #reportRestored(): void {
    for (const done of this.#onRestored.splice(0)) this.#parts.ram.host.later(done);
  }
}
