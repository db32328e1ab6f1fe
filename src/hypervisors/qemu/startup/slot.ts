/**
 * The resources reserved for one incoming VM on a real host: a run directory, and RAM in anonymous
 * files. They outlast a destination QEMU that crashes and is replaced.
 */

import { join } from 'node:path';
import type {
  GuestDescription,
  GuestReference,
  IncomingOptions,
} from '../../../ports/hypervisor.ts';
import type { DigestKey } from '../../../ports/memory.ts';
import type { DestinationSlot, KeptDisksOffer, LaunchedQemu } from '../../../ports/qemu/launch.ts';
import type { StorageOffer } from '../../../ports/transport.ts';
import type { Feeder, FeederOptions } from '../../../ports/vmm/feeder.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import type { DestinationRam, RamDigests } from '../../../ports/vmm/ram.ts';
import type { Remarks } from '../../../ports/warnings.ts';
import { RemarkList } from '../../../protocols/migration/remarks.ts';
import { assert } from '../../../util/assert.ts';
import type { Completion } from '../../../util/errors.ts';
import { complete, promised } from '../../../util/promised.ts';
import { reserveMemory, smallPagesBytes } from '../../free-memory.ts';
import { openRamDigests } from '../../vmm/digests/ram-digests.ts';
import { destinationRam, findRam, type RamFile } from '../../vmm/direct/ram-files.ts';
import { isTouchedBy } from '../../vmm/direct/touched-pages.ts';
import { filesOfDrives, offerDisks } from '../../vmm/disks/references.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { removeRunDirectory } from '../../vmm/run-directory.ts';
import { QemuFeeder } from '../../vmm/stream/feeder.ts';
import { checkLeftAlone, mayFillEarly, onlyAllocates } from '../direct/early-ram.ts';
import { OwnRam } from '../direct/own-ram.ts';
import { keptFiles } from '../disks/kept-files.ts';
import { trialArguments } from '../host-files/trial-options.ts';
import { type DestinationTerms, HONOURED_TERMS } from '../launch/destination-terms.ts';
import { DestinationQemu, type QemuHost } from './destination.ts';
import { admit, placeableFiles } from './host-needs.ts';
import { killAll } from './managed.ts';

export interface SlotParts {
  readonly host: QemuHost;
  readonly description: GuestDescription;
  readonly terms: DestinationTerms;
  readonly runDirectory: string;
  readonly former: GuestReference | null;
  readonly mayPostcopy: boolean;
  readonly isTrial?: boolean;
  readonly onProgress?: OnProgress | undefined;
}

export class RealSlot implements DestinationSlot {
  readonly isDirectOffered: boolean;
  readonly keepsRam: boolean;
  readonly mayFillEarly: boolean;
  readonly hasFormerRam: boolean;
  readonly #parts: SlotParts;
  readonly #ram: OwnRam;
  readonly #remarks = new RemarkList();
  readonly #destination: DestinationQemu;
  /** The current QEMU. The paths of its RAM files are valid only while that process lives. */
  #current: { readonly pid: number; readonly files: readonly RamFile[] } | null = null;
  #offer: StorageOffer | null = null;
  #isMapped = false;

  constructor(parts: SlotParts) {
    const { host, terms, former } = parts;
    const { directUnderKvm } = host;
    const files = placeableFiles(parts.description.name, terms, host.qemu.allow, this.#remarks);
    const ram = new OwnRam(terms.args, { isDestination: true, directUnderKvm, former });
    this.#parts = parts;
    this.#ram = ram;
    this.#destination = new DestinationQemu({
      ...host,
      ...parts,
      ram,
      files,
      remarks: this.#remarks,
    });
    this.#remarks.honour(parts.description.launch, HONOURED_TERMS);
    this.isDirectOffered = terms.isDirectOffered;
    this.keepsRam = ram.isKept;
    this.mayFillEarly = mayFillEarly(terms, ram.files);
    this.hasFormerRam = ram.isTakenOver;
  }

  get remarks(): Remarks | null {
    return this.#remarks.forReply;
  }

  launch(done: Completion<LaunchedQemu>): void {
    const { terms, runDirectory } = this.#parts;
    complete(async () => {
      // Reserve the VM's memory while QEMU starts. Once the process exists, the host's free memory
      // calculation counts it, and the reservation is released.
      const release = reserveMemory(smallPagesBytes(ramParts(terms.args, null)));
      const { guest, snapshot } = await this.#destination.start().finally(release);
      const { pid } = guest.reference;
      const [ram] = await Promise.all([
        findRam(snapshot, pid),
        promised<unknown>((saved) => guest.settings.begin(terms.settings, saved)),
      ]);
      const files = 'files' in ram ? ram.files : [];
      if (this.#isMapped && this.#current === null)
        await checkLeftAlone(pid, files, this.#ram.files);
      this.#current = { pid, files };
      this.#allowDisks();
      return {
        guest,
        streamPath: join(runDirectory, 'in'),
        hasSharedRam: 'files' in ram,
        connectNetworks: (connected) =>
          complete(() => this.#destination.connectNetworks(), connected),
        recheck: (checked) => complete(() => this.#destination.recheck(guest), checked),
        awaitNetworkHook: (ended) => this.#destination.awaitNetworkHook(guest, ended),
      };
    }, done);
  }

  /** The dry run of a VM whose QEMU would disturb a server by starting. */
  async checkWithoutQemu(): Promise<Remarks | null> {
    const { host, description, terms } = this.#parts;
    await admit(description.name, terms.confinement, host.qemu.allow, this.#remarks);
    trialArguments(description.name, await this.#destination.tryWithoutQemu(), terms.folder);
    this.#remarks.warn(
      'devices, networks and the CPU were not checked, because QEMU would take a device or connect to its server, such as virtiofsd',
    );
    return this.remarks;
  }

  killAll(done: Completion<void>): void {
    complete(
      async () => void (await killAll(this.#parts.runDirectory, this.#parts.onProgress)),
      done,
    );
  }

  mapRam(): DestinationRam {
    const isNew = this.keepsRam && !this.hasFormerRam && !this.#isMapped;
    this.#isMapped = true;
    return {
      ...destinationRam(this.#current?.files ?? this.#ram.files),
      isTouchedByQemu: (page) => isTouchedBy(this.#qemu().pid, this.#qemu().files, page),
      isUnwritten: isNew && onlyAllocates(this.#parts.terms),
    };
  }

  openFeeder(options: FeederOptions): Feeder {
    return new QemuFeeder(options, () => this.#qemu().pid);
  }

  offerKeptDisks(options: IncomingOptions): KeptDisksOffer {
    this.#offer = offerDisks(options, keptFiles(options.description));
    if (this.#current !== null) this.#allowDisks();
    return this.#offer;
  }

  /** The source's list of drives proves nothing. This QEMU's own have passed the allow list. */
  #allowDisks(): void {
    this.#offer?.allow(filesOfDrives(this.#destination.drives));
  }

  openDigests(key: DigestKey): RamDigests {
    const { memoryBytes } = this.#parts.description;
    return openRamDigests({ pid: this.#qemu().pid, memoryBytes }, key);
  }

  close(): void {
    this.#ram.close();
  }

  destroy(done: Completion<void>): void {
    const { runDirectory } = this.#parts;
    this.close();
    complete(async () => {
      await killAll(runDirectory);
      removeRunDirectory(runDirectory);
    }, done);
  }

  #qemu(): { readonly pid: number; readonly files: readonly RamFile[] } {
    assert(this.#current !== null, 'the destination QEMU was launched');
    return this.#current;
  }
}
