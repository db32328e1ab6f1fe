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
import type {
  DestinationSlot,
  DiskDeduplicationOffer,
  LaunchedQemu,
} from '../../../ports/qemu/launch.ts';
import type { SharedStorageOffer } from '../../../ports/transport.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../ports/vmm/feeder.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import type { DestinationRam, RamDigests } from '../../../ports/vmm/ram.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { assert } from '../../../util/assert.ts';
import type { Completion } from '../../../util/errors.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { openRamDigests } from '../../vmm/digests/ram-digests.ts';
import { destinationRam, findRam, type RamFile } from '../../vmm/direct/ram-files.ts';
import { isPageTouchedBy } from '../../vmm/direct/touched-pages.ts';
import { filesOfDrives, offerDisksForDeduplication } from '../../vmm/disks/references.ts';
import { reserveMemory, smallPagesBytes } from '../../vmm/host/free-memory.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { removeRunDirectory } from '../../vmm/run-directory.ts';
import { QemuFeeder } from '../../vmm/stream/feeder.ts';
import {
  checkRamUntouched,
  mayFillRamBeforeStart,
  qemuStartOnlyPreallocatesRam,
} from '../direct/early-ram.ts';
import { AgentOwnedRam } from '../direct/own-ram.ts';
import { uncopiedFiles } from '../disks/uncopied-files.ts';
import { DestinationSockets } from '../host-files/destination-sockets.ts';
import { dryRunArguments } from '../host-files/dry-run-arguments.ts';
import type { DestinationParameters } from '../launch/destination-parameters.ts';
import { DestinationQemu, type QemuHostSettings } from './destination.ts';
import { admitAccountAndWarn, type PidAndMonitorFiles } from './host-needs.ts';
import { killRunProcesses } from './managed.ts';

export interface DestinationSlotDependencies {
  readonly host: QemuHostSettings;
  readonly description: GuestDescription;
  readonly parameters: DestinationParameters;
  readonly files: PidAndMonitorFiles;
  readonly warnings: WarningCollector;
  readonly runDirectory: string;
  readonly former: GuestReference | null;
  readonly mayPostcopy: boolean;
  readonly isDryRun?: boolean;
  readonly onProgress?: OnProgress | undefined;
}

export class RealDestinationSlot implements DestinationSlot {
  readonly isDirectOffered: boolean;
  readonly keepsRamOnQemuExit: boolean;
  readonly mayFillRamBeforeLaunch: boolean;
  readonly hasRamFromEarlierAttempt: boolean;
  readonly #dependencies: DestinationSlotDependencies;
  readonly #ram: AgentOwnedRam;
  readonly #warnings: WarningCollector;
  readonly #destination: DestinationQemu;
  /** The current QEMU. The paths of its RAM files are valid only while that process lives. */
  #currentQemu: { readonly pid: number; readonly files: readonly RamFile[] } | null = null;
  #sharedDisksOffer: SharedStorageOffer | null = null;
  #isRamMapped = false;

  constructor(dependencies: DestinationSlotDependencies) {
    const { host, parameters, former } = dependencies;
    const { directUnderKvm } = host;
    const ram = new AgentOwnedRam(parameters.args, { isDestination: true, directUnderKvm, former });
    this.#dependencies = dependencies;
    this.#ram = ram;
    this.#warnings = dependencies.warnings;
    this.#destination = new DestinationQemu({
      ...host,
      ...dependencies,
      ram,
    });
    this.isDirectOffered = parameters.memory === 'direct';
    this.keepsRamOnQemuExit = ram.outlivesQemu;
    this.mayFillRamBeforeLaunch = mayFillRamBeforeStart(parameters, ram.files);
    this.hasRamFromEarlierAttempt = ram.reusesPreviousRam;
  }

  get warnings(): MigrationWarnings | null {
    return this.#warnings.warningsForSource;
  }

  launch(done: Completion<LaunchedQemu>): void {
    const { parameters, runDirectory } = this.#dependencies;
    completeFromPromise(async () => {
      // Reserve the VM's memory while QEMU starts. Once the process exists, the host's free memory
      // calculation counts it, and the reservation is released.
      const releaseMemory = reserveMemory(smallPagesBytes(ramParts(parameters.args, null)));
      const { guest, snapshot } = await this.#destination.start().finally(releaseMemory);
      const { pid } = guest.reference;
      const [ram] = await Promise.all([
        findRam(snapshot, pid),
        toPromise<unknown>((saved) => guest.settings.begin(parameters.settings, saved)),
      ]);
      const files = 'files' in ram ? ram.files : [];
      if (this.#isRamMapped && this.#currentQemu === null)
        await checkRamUntouched(pid, files, this.#ram.files);
      this.#currentQemu = { pid, files };
      this.#allowSharedDiskReads();
      return {
        guest,
        streamPath: join(runDirectory, 'in'),
        hasSharedRam: 'files' in ram,
        connectNetworks: (connected) =>
          completeFromPromise(() => this.#destination.connectNetworks(), connected),
        recheckResources: (checked) =>
          completeFromPromise(() => this.#destination.recheck(guest), checked),
        awaitNetworkHook: (ended) => this.#destination.awaitNetworkHook(guest, ended),
      };
    }, done);
  }

  /** The dry run of a VM whose QEMU would disturb a server by starting. */
  async checkWithoutQemu(): Promise<MigrationWarnings | null> {
    const { host, description, parameters } = this.#dependencies;
    await admitAccountAndWarn(
      description.name,
      parameters.confinement,
      host.qemu.allow,
      this.#warnings,
    );
    await dryRunArguments(
      description.name,
      await this.#destination.dryRunWithoutQemu(),
      parameters.workingDirectory,
    );
    this.#warnings.warn(
      'devices, networks and the CPU were not checked, because QEMU would take a device or connect to its server, such as virtiofsd',
    );
    return this.warnings;
  }

  killAll(done: Completion<void>): void {
    completeFromPromise(
      async () =>
        void (await killRunProcesses(
          this.#dependencies.runDirectory,
          this.#dependencies.onProgress,
        )),
      done,
    );
  }

  mapRam(): DestinationRam {
    const isFreshRam =
      this.keepsRamOnQemuExit && !this.hasRamFromEarlierAttempt && !this.#isRamMapped;
    this.#isRamMapped = true;
    return {
      ...destinationRam(this.#currentQemu?.files ?? this.#ram.files),
      isTouchedByQemu: (page) => isPageTouchedBy(this.#qemu().pid, this.#qemu().files, page),
      locateInQemu: () => ({ pid: this.#qemu().pid, ranges: this.#qemu().files }),
      isUnwritten: isFreshRam && qemuStartOnlyPreallocatesRam(this.#dependencies.parameters),
    };
  }

  openStreamFeeder(options: QemuFeederOptions): MigrationStreamFeeder {
    return new QemuFeeder(options, () => this.#qemu().pid);
  }

  offerSharedDisks(options: IncomingOptions): DiskDeduplicationOffer {
    this.#sharedDisksOffer = offerDisksForDeduplication(
      options,
      uncopiedFiles(this.#dependencies.parameters),
    );
    if (this.#currentQemu !== null) this.#allowSharedDiskReads();
    return this.#sharedDisksOffer;
  }

  /** The source's list of drives proves nothing. This QEMU's own have passed the allow list. */
  #allowSharedDiskReads(): void {
    this.#sharedDisksOffer?.allow(filesOfDrives(this.#destination.drives));
  }

  openDigests(key: DigestKey): RamDigests {
    const { memoryBytes } = this.#dependencies.description;
    return openRamDigests({ pid: this.#qemu().pid, memoryBytes }, key);
  }

  close(): void {
    this.#ram.close();
  }

  destroy(done: Completion<void>): void {
    const { runDirectory, parameters } = this.#dependencies;
    this.close();
    completeFromPromise(async () => {
      await killRunProcesses(runDirectory);
      await new DestinationSockets(
        parameters.args,
        parameters.workingDirectory,
        runDirectory,
      ).discard();
      await removeRunDirectory(runDirectory);
    }, done);
  }

  #qemu(): { readonly pid: number; readonly files: readonly RamFile[] } {
    assert(this.#currentQemu !== null, 'the destination QEMU was launched');
    return this.#currentQemu;
  }
}
