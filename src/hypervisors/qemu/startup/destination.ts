/**
 * Starts the destination QEMU of a migration or a dry run, and checks that it matches the source's
 * VM.
 */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import type { QemuBinary, QemuSettings } from '../../../ports/vmm/host.ts';
import type { OnProgress } from '../../../ports/vmm/progress.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { workingDirectoryOf } from '../../process/find.ts';
import { warnIfFirmwareDiffers } from '../../vmm/disks/contents/same-files.ts';
import type { HostMemorySettings } from '../../vmm/host/free-memory.ts';
import { requireHostNeedsMet } from '../../vmm/host/needs.ts';
import { readDefinition, readDrives } from '../../vmm/inventory.ts';
import type { RunningQemu } from '../../vmm/launch.ts';
import { checkRamBlocks, readRamBlocks } from '../checks/ram-blocks.ts';
import { admitAccount } from '../confinement/admission.ts';
import { withConsolePortsReserved } from '../consoles/placement.ts';
import {
  cpuMaskingArguments,
  refuseDifferentCpuFeatures,
  refuseMissingCpuFeatures,
} from '../cpu/same-cpu.ts';
import type { AgentOwnedRam } from '../direct/own-ram.ts';
import { writableImageFiles } from '../disks/confined-images.ts';
import { refuseStaleDestinationImages } from '../disks/images/stale.ts';
import { withAppendingOutputs } from '../host-files/created-files.ts';
import { DestinationSockets } from '../host-files/destination-sockets.ts';
import {
  type DestinationParameters,
  requireSameDefinition,
} from '../launch/destination-parameters.ts';
import { monitorArguments } from '../monitors.ts';
import { type ArgsAndDescriptors, VmNetworks } from '../network/vm-networks.ts';
import type { RealQemuGuest } from '../real/guest.ts';
import { applyRunTimeState } from '../runtime/run-time.ts';
import { withArrivingTpm } from '../tpm/arrival.ts';
import {
  asDryRunStart,
  chownMonitorSockets,
  type PidAndMonitorFiles,
  provisionAndLaunch,
} from './host-needs.ts';
import { killRunProcesses, type ManagedQemu, manageQemu } from './managed.ts';
import { filesNeededAtSwitchover } from './needed-files.ts';

export interface QemuHostSettings extends HostMemorySettings {
  readonly dataDir: string;
  readonly qemu: QemuBinary;
  readonly directUnderKvm: boolean;
  readonly network?: QemuSettings['network'];
}

export interface DestinationDependencies extends QemuHostSettings {
  readonly runDirectory: string;
  readonly description: GuestDescription;
  readonly parameters: DestinationParameters;
  readonly ram: AgentOwnedRam;
  readonly warnings: WarningCollector;
  readonly files: PidAndMonitorFiles;
  readonly mayPostcopy: boolean;
  /** A dry run, which changes nothing on this host. */
  readonly isDryRun?: boolean;
  readonly onProgress?: OnProgress | undefined;
}

/**
 * Launches and checks a destination QEMU. If `start` rejects, a QEMU may still be running, and the
 * caller must kill it with `killRunProcesses`.
 */
export class DestinationQemu {
  readonly #dependencies: DestinationDependencies;
  /**
   * Arguments that hide the CPU features that this host has and the source lacks. A replacement
   * QEMU reuses them.
   */
  #cpuMaskArgs: readonly string[] = [];
  #networks: VmNetworks | null = null;
  #drives: readonly DriveDefinition[] = [];

  constructor(dependencies: DestinationDependencies) {
    this.#dependencies = dependencies;
  }

  /** The drives of the QEMU that `start` returned. */
  get drives(): readonly DriveDefinition[] {
    return this.#drives;
  }

  /** Rejects with `ERR_DWCP_INCOMPATIBLE` when the started QEMU differs from the source's VM. */
  async start(): Promise<ManagedQemu> {
    const { dataDir, description, parameters, runDirectory } = this.#dependencies;
    const { name } = description;
    const managed = await this.#launch();
    const { guest, snapshot } = managed;
    const { pid } = guest.reference;
    await refuseStaleDestinationImages(dataDir, pid);
    const [actualDefinition, blocks, cpu] = await Promise.all([
      readDefinition(snapshot, workingDirectoryOf(pid)),
      readRamBlocks(snapshot),
      guest.cpu(),
      warnIfFirmwareDiffers(description.launch, this.#dependencies.warnings),
    ]);
    requireSameDefinition(name, parameters.vm, actualDefinition);
    this.#drives = actualDefinition.drives;
    if (parameters.cpu !== null && cpu !== null)
      refuseMissingCpuFeatures(name, parameters.cpu, cpu);
    checkRamBlocks(name, parameters.ramBlocks, blocks);
    await applyRunTimeState(await guest.qmp(), parameters, this.#dependencies.warnings, snapshot);
    if (parameters.cpu === null || cpu === null) return managed;
    if (this.#cpuMaskArgs.length > 0) {
      refuseDifferentCpuFeatures(name, parameters.cpu, cpu);
      return managed;
    }
    // Only a running QEMU shows which CPU features the guest would get on this host. If some must
    // be hidden to match the source, restart QEMU with arguments that hide them.
    this.#cpuMaskArgs = cpuMaskingArguments(parameters.args, parameters.cpu, cpu);
    if (this.#cpuMaskArgs.length === 0) return managed;
    guest.detach();
    await killRunProcesses(runDirectory, this.#dependencies.onProgress);
    return this.start();
  }

  /** Connects the taps of the QEMU that `start` returned. */
  async connectNetworks(): Promise<void> {
    await this.#networks?.connect();
  }

  /** Rejects if the waiting QEMU has lost a file or a network since `start`. */
  async recheck(guest: RealQemuGuest): Promise<void> {
    const { pid } = guest.reference;
    const drives = await readDrives(await guest.qmp(), workingDirectoryOf(pid));
    await requireHostNeedsMet(
      [...filesNeededAtSwitchover(drives, pid), ...(this.#networks?.needs ?? [])],
      'cutover',
    );
  }

  awaitNetworkHook(guest: RealQemuGuest, done: () => void): void {
    if (this.#networks === null) done();
    else this.#networks.awaitArrivalHook(guest.process, done);
  }

  /** A dry run's check of the TPM and the consoles. Returns the arguments that QEMU would get. */
  async dryRunWithoutQemu(): Promise<readonly string[]> {
    const { description, parameters, warnings } = this.#dependencies;
    const args = await this.#withTpm(parameters.args);
    return withConsolePortsReserved(
      { vm: description.name, args, warnings },
      async (argsWithConsoles) => argsWithConsoles,
    );
  }

  #withTpm(args: readonly string[]): Promise<readonly string[]> {
    const { description, parameters, qemu, runDirectory, isDryRun = false } = this.#dependencies;
    const vm = description.name;
    return withArrivingTpm({
      vm,
      args,
      runDirectory,
      account: () => admitAccount(vm, parameters.confinement, qemu.allow),
      parameters: parameters.tpm,
      workingDirectory: parameters.workingDirectory,
      allowed: qemu.allow,
      isDryRun,
      warnings: this.#dependencies.warnings,
    });
  }

  async #launch(): Promise<ManagedQemu> {
    const { qemu, directUnderKvm, runDirectory, description, parameters, ram, files } =
      this.#dependencies;
    const { args, workingDirectory, monitors, sharedDisks } = parameters;
    const incomingArgs = ['-S', '-incoming', 'defer'];
    const baseArgs = [
      ...ram.args,
      ...this.#cpuMaskArgs,
      ...monitorArguments(monitors),
      ...incomingArgs,
    ];
    const argsWithTpm = await this.#withTpm(baseArgs);
    const networks = new VmNetworks({
      ...this.#dependencies,
      vm: description.name,
      attachments: parameters.attachments,
    });
    this.#networks = networks;
    const launch = async (argsAndDescriptors: ArgsAndDescriptors): Promise<RunningQemu> => {
      const start = {
        ...parameters,
        vm: description.name,
        qemu,
        args: await withAppendingOutputs(argsAndDescriptors.args, workingDirectory),
        runDirectory,
        descriptors: argsAndDescriptors.descriptors,
        writableImages: writableImageFiles(parameters.vm.drives),
        mayPostcopy: this.#dependencies.mayPostcopy,
        filesCreatedAfterArrival: files.filesCreatedAfterArrival,
        onProgress: this.#dependencies.onProgress,
        warnings: this.#dependencies.warnings,
      };
      if (this.#dependencies.isDryRun) return provisionAndLaunch(await asDryRunStart(start));
      const sockets = new DestinationSockets(args, workingDirectory, runDirectory);
      return sockets.keepExisting(() => provisionAndLaunch(start));
    };
    const consoles = {
      vm: description.name,
      args: argsWithTpm,
      warnings: this.#dependencies.warnings,
    };
    const started = await withConsolePortsReserved(consoles, (argsWithConsoles) =>
      networks.launch({ args: argsWithConsoles, descriptors: ram.descriptors }, launch),
    );
    if (!this.#dependencies.isDryRun) await chownMonitorSockets(parameters, runDirectory);
    const recordFields = { name: description.name, sharedDisks, runDirectory, args, monitors };
    const managed = await manageQemu({
      ...recordFields,
      pidFile: files.pidFile,
      directUnderKvm,
      qemu,
      ...started,
    });
    const { process } = managed.guest;
    process.recordPauseCause('stopped');
    networks.connectOnceLoaded(process);
    return managed;
  }
}
