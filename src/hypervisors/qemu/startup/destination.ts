/**
 * Starts the destination QEMU of a migration or a dry run, and checks that it matches the source's
 * VM.
 */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { QemuBinary, QemuSettings } from '../../../ports/vmm/host.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import type { RemarkList } from '../../../protocols/migration/remarks.ts';
import type { MemoryHost } from '../../free-memory.ts';
import type { DriveDefinition } from '../../vmm/definition.ts';
import { warnOfOtherFirmware } from '../../vmm/disks/contents/same-files.ts';
import { folderOf } from '../../vmm/find-process.ts';
import { requireNeeds } from '../../vmm/host/needs.ts';
import { readDefinition, readDrives } from '../../vmm/inventory.ts';
import type { RunningQemu } from '../../vmm/launch.ts';
import { checkRamBlocks, readRamBlocks } from '../checks/ram-blocks.ts';
import { admitAccount } from '../confinement/admission.ts';
import { withConsoles } from '../consoles/placement.ts';
import { maskingArguments, refuseLesserCpu, refuseOtherCpu } from '../cpu/same-cpu.ts';
import type { OwnRam } from '../direct/own-ram.ts';
import { writtenImages } from '../disks/confined-images.ts';
import { refuseStaleDestination } from '../disks/images/stale.ts';
import { continued } from '../host-files/created-files.ts';
import {
  checkDefinition,
  checkMachine,
  type DestinationTerms,
} from '../launch/destination-terms.ts';
import { monitorArguments } from '../monitors.ts';
import type { Inheritance } from '../network/vm-networks.ts';
import { VmNetworks } from '../network/vm-networks.ts';
import type { RealQemuGuest } from '../real/guest.ts';
import { adoptRunTime } from '../runtime/run-time.ts';
import { withArrivingTpm } from '../tpm/arrival.ts';
import { asTrial, handOverMonitors, launchWithNeeds, type PlaceableFiles } from './host-needs.ts';
import { killAll, type ManagedQemu, manage } from './managed.ts';
import { filesAtCutover } from './needed-files.ts';

export interface QemuHost extends MemoryHost {
  readonly dataDir: string;
  readonly qemu: QemuBinary;
  readonly directUnderKvm: boolean;
  readonly network?: QemuSettings['network'];
}

export interface DestinationParts extends QemuHost {
  readonly runDirectory: string;
  readonly description: GuestDescription;
  readonly terms: DestinationTerms;
  readonly ram: OwnRam;
  readonly remarks: RemarkList;
  readonly files: PlaceableFiles;
  readonly mayPostcopy: boolean;
  /** A dry run, which changes nothing on this host. */
  readonly isTrial?: boolean;
  readonly onProgress?: OnProgress | undefined;
}

/**
 * Launches and checks a destination QEMU. If `start` rejects, a QEMU may still be running, and the
 * caller must kill it with `killAll`.
 */
export class DestinationQemu {
  readonly #parts: DestinationParts;
  /**
   * Arguments that hide the CPU features that this host has and the source lacks. A replacement
   * QEMU reuses them.
   */
  #masks: readonly string[] = [];
  #networks: VmNetworks | null = null;
  #drives: readonly DriveDefinition[] = [];

  constructor(parts: DestinationParts) {
    this.#parts = parts;
  }

  /** The drives of the QEMU that `start` returned. Empty if the source did not describe its own. */
  get drives(): readonly DriveDefinition[] {
    return this.#drives;
  }

  /** Rejects with `ERR_DWCP_INCOMPATIBLE` when the started QEMU differs from the source's VM. */
  async start(): Promise<ManagedQemu> {
    const { dataDir, description, terms, runDirectory } = this.#parts;
    const { name } = description;
    const managed = await this.#launch();
    const { guest, snapshot } = managed;
    const { pid } = guest.reference;
    refuseStaleDestination(dataDir, pid);
    const [found, blocks, cpu] = await Promise.all([
      terms.vm === null ? null : readDefinition(snapshot, folderOf(pid)),
      readRamBlocks(snapshot),
      guest.cpu(),
      warnOfOtherFirmware(description.launch, this.#parts.remarks),
    ]);
    if (terms.vm === null || found === null) checkMachine(description, guest.description);
    else {
      checkDefinition(name, terms.vm, found);
      this.#drives = found.drives;
    }
    if (terms.cpu !== null && cpu !== null) refuseLesserCpu(name, terms.cpu, cpu);
    checkRamBlocks(name, terms.ramBlocks, blocks);
    await adoptRunTime(await guest.qmp(), description.launch, this.#parts.remarks, snapshot);
    if (terms.cpu === null || cpu === null) return managed;
    if (this.#masks.length > 0) {
      refuseOtherCpu(name, terms.cpu, cpu);
      return managed;
    }
    // Only a running QEMU shows which CPU features the guest would get on this host. If some must
    // be hidden to match the source, restart QEMU with arguments that hide them.
    this.#masks = maskingArguments(terms.args, terms.cpu, cpu);
    if (this.#masks.length === 0) return managed;
    guest.detach();
    await killAll(runDirectory, this.#parts.onProgress);
    return this.start();
  }

  /** Connects the taps of the QEMU that `start` returned. */
  async connectNetworks(): Promise<void> {
    await this.#networks?.connect();
  }

  /** Rejects if the waiting QEMU has lost a file or a network since `start`. */
  async recheck(guest: RealQemuGuest): Promise<void> {
    const { pid } = guest.reference;
    const drives = await readDrives(await guest.qmp(), folderOf(pid));
    await requireNeeds(
      [...filesAtCutover(drives, pid), ...(this.#networks?.needs ?? [])],
      'cutover',
    );
  }

  awaitNetworkHook(guest: RealQemuGuest, done: () => void): void {
    if (this.#networks === null) done();
    else this.#networks.awaitHook(guest.process, done);
  }

  /** A dry run's check of the TPM and the consoles. Returns the arguments that QEMU would get. */
  async tryWithoutQemu(): Promise<readonly string[]> {
    const { description, terms, remarks } = this.#parts;
    const args = await this.#withTpm(terms.args);
    return withConsoles({ vm: description.name, args, remarks }, async (placed) => placed);
  }

  #withTpm(args: readonly string[]): Promise<readonly string[]> {
    const { description, terms, qemu, runDirectory, isTrial = false } = this.#parts;
    const vm = description.name;
    return withArrivingTpm({
      vm,
      args,
      runDirectory,
      account: () => admitAccount(vm, terms.confinement, qemu.allow),
      terms: terms.tpm,
      folder: terms.folder,
      allowed: qemu.allow,
      isTrial,
      remarks: this.#parts.remarks,
    });
  }

  async #launch(): Promise<ManagedQemu> {
    const { qemu, directUnderKvm, runDirectory, description, terms, ram, files } = this.#parts;
    const { args, folder, monitors, sharedDisks } = terms;
    const waiting = ['-S', '-incoming', 'defer'];
    const all = [...ram.args, ...this.#masks, ...monitorArguments(monitors), ...waiting];
    const withTpm = await this.#withTpm(all);
    const networks = new VmNetworks({
      ...this.#parts,
      vm: description.name,
      attachments: terms.taps,
    });
    this.#networks = networks;
    const launch = (given: Inheritance): Promise<RunningQemu> => {
      const start = {
        ...terms,
        vm: description.name,
        qemu,
        args: continued(given.args, folder),
        runDirectory,
        descriptors: given.descriptors,
        images: writtenImages(terms.vm?.drives ?? []),
        mayPostcopy: this.#parts.mayPostcopy,
        laterFiles: files.laterFiles,
        onProgress: this.#parts.onProgress,
        remarks: this.#parts.remarks,
      };
      return launchWithNeeds(this.#parts.isTrial ? asTrial(start) : start);
    };
    const consoles = { vm: description.name, args: withTpm, remarks: this.#parts.remarks };
    const started = await withConsoles(consoles, (placed) =>
      networks.launch({ args: placed, descriptors: ram.descriptors }, launch),
    );
    if (!this.#parts.isTrial) handOverMonitors(terms, runDirectory);
    const declared = { name: description.name, sharedDisks, runDirectory, args, monitors };
    const managed = await manage({
      ...declared,
      pidFile: files.pidFile,
      directUnderKvm,
      qemu,
      ...started,
    });
    const { process } = managed.guest;
    process.notePauseCause('stopped');
    networks.arriveWith(process);
    return managed;
  }
}
