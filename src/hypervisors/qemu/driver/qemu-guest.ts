/** QEMU VMs, either started by dwcp or adopted through their QMP socket. */

import type { GuestDescription } from '../../../ports/guest-description.ts';
import type {
  Guest,
  GuestHostSettings,
  Hypervisor,
  QemuToManage,
} from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import {
  DEFAULT_DIRECT_UNDER_KVM,
  type NetworkSettings,
  type QemuBinary,
} from '../../../ports/vmm/host.ts';
import { systemClock } from '../../../system/clock.ts';
import { DwcpError } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { awaitOwnEventLoopTurn } from '../../host/own-turn.ts';
import { valueIfPresent } from '../../host/record-file.ts';
import { identifyProcess } from '../../process/control.ts';
import { commandLine, workingDirectoryOf } from '../../process/find.ts';
import { socketListenerPid } from '../../process/socket-listener.ts';
import { readCommandLine } from '../../vmm/command-line.ts';
import { HASH_TIMEOUT_MS, requireSameFiles } from '../../vmm/disks/contents/same-files.ts';
import { realDiskHost, reservedTargetsOf } from '../../vmm/disks/images/host.ts';
import type { HostMemorySettings } from '../../vmm/host/free-memory.ts';
import { requireHostNeedsMet } from '../../vmm/host/needs.ts';
import { DEFAULT_QEMU, launchQemu, type RunningQemu } from '../../vmm/launch.ts';
import { withExplicitHugePages } from '../../vmm/ram-arguments.ts';
import { awaitStarted } from '../../vmm/ready.ts';
import { makeRunDirectory, removeRunDirectory } from '../../vmm/run-directory.ts';
import { inlineConfigFiles } from '../config-files.ts';
import { admitAccount } from '../confinement/admission.ts';
import { resolveConfinement, withoutConfinement } from '../confinement/confinement.ts';
import { withConsolePortsReserved } from '../consoles/placement.ts';
import { AgentOwnedRam } from '../direct/own-ram.ts';
import { checkImageOwners } from '../disks/confined-images.ts';
import { refuseStaleImagesInArgs, refuseStaleOpenImages } from '../disks/images/stale.ts';
import { withAppendingOutputs } from '../host-files/created-files.ts';
import { portableArguments } from '../launch-arguments.ts';
import { readMonitors } from '../monitors.ts';
import { parseDefinedTaps } from '../network/defined-taps.ts';
import { PendingCommands } from '../network/pending-commands.ts';
import { type ArgsAndDescriptors, VmNetworks } from '../network/vm-networks.ts';
import { QemuRunDirectories } from '../run-directory.ts';
import { admitIncomingVmFiles, checkDefinedVmFilesAllowed } from '../startup/allowed-files.ts';
import { checkDestination } from '../startup/dry-run.ts';
import { type ProvisionedStartOptions, provisionAndLaunch } from '../startup/host-needs.ts';
import { RealLauncher } from '../startup/launcher.ts';
import { refuseLibvirtQemu } from '../startup/libvirt-qemu.ts';
import { killRunProcesses, type ManageQemuOptions, manageQemu } from '../startup/managed.ts';
import { filesNeededOnArrival } from '../startup/needed-files.ts';
import { withSecretsInFiles } from '../startup/secret-files.ts';
import { withBootTpm } from '../tpm/boot.ts';
import { QemuHypervisor } from './hypervisor.ts';

export { DEFAULT_QEMU };

/** Either `args` for a QEMU to start, or the `qmpPath` of one that is running. */
export type QemuGuestOptions = {
  readonly name: string;
  /**
   * Files and devices that every host of the cluster can access. Other writable disks count as
   * local.
   */
  readonly sharedDisks?: readonly string[];
} & (
  | {
      /** The arguments to start QEMU with. `@RUN@` stands for the VM's run directory. */
      readonly args: readonly string[];
      /** Default: `qemu-system-x86_64` on the PATH. */
      readonly qemu?: QemuBinary;
      /**
       * If given, dwcp creates and connects the VM's taps under these settings, as it does for a
       * defined VM. Otherwise QEMU does, with its scripts and helpers.
       */
      readonly network?: Partial<NetworkSettings>;
      /** The arguments may come from another host: QEMU is sandboxed, and `qemu.allow` applies. */
      readonly isForeign?: boolean;
      /** Allows a blank TPM 2.0 if the directory of the TPM's socket has no state. Default false. */
      readonly mayCreateTpm?: boolean;
    }
  | {
      /** The QMP socket of a running QEMU to adopt. No other client may be connected to it. */
      readonly qmpPath: string;
    }
);

export async function openQemuGuest(
  options: QemuGuestOptions,
  host: GuestHostSettings,
): Promise<Guest> {
  const { name, sharedDisks = [] } = options;
  const { dataDir, directUnderKvm = DEFAULT_DIRECT_UNDER_KVM, onProgress } = host;
  const runDirectory = makeRunDirectory(dataDir);
  const commonOptions = { name, sharedDisks, runDirectory, directUnderKvm };
  try {
    if ('qmpPath' in options) {
      const runningQemu = await inspectRunningQemu(dataDir, options.qmpPath);
      await awaitStarted(runningQemu.process);
      await refuseStaleOpenImages(dataDir, name, runningQemu.process.pid);
      const { guest } = await manageQemu({
        ...commonOptions,
        ...runningQemu,
        qemu: host.qemu ?? DEFAULT_QEMU,
      });
      await removeStaleRunDirectories(dataDir, options.qmpPath, runDirectory);
      return guest;
    }
    const { qemu = DEFAULT_QEMU, network, isForeign = false, mayCreateTpm = false } = options;
    const inlinedArgs = await inlineConfigFiles(options.args, '');
    const { args, attachments = [] } = network
      ? parseDefinedTaps(inlinedArgs)
      : { args: inlinedArgs };
    if (isForeign) await checkDefinedVmFilesAllowed({ dataDir, qemu }, name, args);
    await refuseStaleImagesInArgs(dataDir, name, args);
    const ram = new AgentOwnedRam(args, { directUnderKvm });
    const networks = network && new VmNetworks({ dataDir, network, vm: name, attachments });
    const launch = ({ args, descriptors }: ArgsAndDescriptors): Promise<RunningQemu> =>
      withConsolePortsReserved({ vm: name, args }, async (argsWithConsoles) => {
        const start = {
          vm: name,
          qemu,
          args: argsWithConsoles,
          runDirectory,
          descriptors,
          onProgress,
        };
        const account = async () =>
          admitAccount(name, await resolveConfinement(name, args), isForeign ? qemu.allow : {});
        const argsWithTpm = await withBootTpm({ ...start, account }, mayCreateTpm);
        return launchManagedQemu({ ...start, args: argsWithTpm }, sharedDisks, isForeign);
      });
    const started = await (networks?.boot(ram, launch) ?? launch(ram)).finally(() => ram.close());
    const monitors = readMonitors(readCommandLine(args), '/', '');
    const { guest } = await manageQemu({ ...commonOptions, args, monitors, qemu, ...started });
    await refuseStaleOpenImages(dataDir, name, started.process.pid);
    return guest;
  } catch (error) {
    await killRunProcesses(runDirectory);
    await removeRunDirectory(runDirectory);
    throw error;
  }
}

export async function describeQemu(options: QemuGuestOptions): Promise<QemuToManage> {
  const { sharedDisks = [] } = options;
  return 'qmpPath' in options
    ? { sharedDisks, pid: await socketListenerPid(options.qmpPath) }
    : { sharedDisks, args: options.args };
}

/** See `GuestHandle.declareAgain`. */
export async function declareAgain(
  { qmpPath, sharedDisks = [] }: Extract<QemuGuestOptions, { qmpPath: string }>,
  { dataDir, pid }: { readonly dataDir: string; readonly pid: number },
): Promise<boolean> {
  if ((await socketListenerPid(qmpPath)) !== pid) return false;
  for (const { run, record } of QemuRunDirectories.in(dataDir).listReadableRecords()) {
    // Another VM's socket may be on storage that hangs.
    if ((await socketListenerPid(record.qmpPath).catch(() => null)) !== pid) continue;
    run.writeGuestRecord({ ...(valueIfPresent(run.guest()) ?? record), sharedDisks });
    return true;
  }
  return false;
}

async function launchManagedQemu(
  start: Pick<
    ProvisionedStartOptions,
    'vm' | 'qemu' | 'args' | 'runDirectory' | 'descriptors' | 'onProgress'
  >,
  images: readonly string[],
  isForeign: boolean,
): Promise<RunningQemu> {
  const { vm, qemu, args, runDirectory, descriptors, onProgress } = start;
  if (!isForeign) {
    return withSecretsInFiles(args, runDirectory, (publicArgs) =>
      launchQemu(qemu, publicArgs, runDirectory, '', descriptors, onProgress),
    );
  }
  const confinement = await resolveConfinement(vm, args);
  if (confinement.account !== null) await checkImageOwners(vm, confinement.account, args);
  return provisionAndLaunch({
    ...start,
    args: await withAppendingOutputs(withoutConfinement(args), ''),
    confinement,
    workingDirectory: '',
    writableImages: images,
    mayPostcopy: false,
    permissions: {},
    filesCreatedAfterArrival: [],
  });
}

/** Removes the run directories of dead VMs that used the same QMP socket. */
async function removeStaleRunDirectories(
  dataDir: string,
  qmpPath: string,
  currentRunDirectory: string,
): Promise<void> {
  for (const { run, record } of QemuRunDirectories.in(dataDir).listReadableRecords()) {
    if (run.directory !== currentRunDirectory && record.qmpPath === qmpPath)
      await removeRunDirectory(run.directory);
  }
}

export function qemuHypervisor(
  options: GuestHostSettings &
    HostMemorySettings & { readonly logger?: { warn(message: string): void } },
): Hypervisor {
  const { dataDir, qemu = DEFAULT_QEMU, directUnderKvm = DEFAULT_DIRECT_UNDER_KVM } = options;
  const { network, memoryOvercommit } = options;
  const host = { dataDir, qemu, directUnderKvm, network, memoryOvercommit };
  void PendingCommands.of(dataDir).recover((message) => options.logger?.warn(message));
  const reserved = reservedTargetsOf(dataDir);
  return new QemuHypervisor({
    launcher: new RealLauncher(host),
    clock: systemClock(),
    disks: realDiskHost(host),
    reserved,
    compareReadOnlyFiles: (description, done) =>
      completeFromPromise(async () => {
        await admitIncomingVmFiles(host, description);
        await requireHostNeedsMet(filesNeededOnArrival(description.launch), 'migration');
        const compared = await requireSameFiles(description, HASH_TIMEOUT_MS.migration);
        // The check for free memory follows, and looks at every VM of the host.
        await awaitOwnEventLoopTurn();
        return compared;
      }, done),
    checkIncoming: (description: GuestDescription<QemuLaunch>, done, mayPostcopy = false) =>
      completeFromPromise(
        () => checkDestination(host, description, mayPostcopy, [...reserved]),
        done,
      ),
  });
}

async function inspectRunningQemu(
  dataDir: string,
  qmpPath: string,
): Promise<Pick<ManageQemuOptions, 'qmpPath' | 'process' | 'args' | 'monitors'>> {
  const pid = await socketListenerPid(qmpPath);
  if (pid !== null) refuseLibvirtQemu(commandLine(pid));
  const process = pid === null ? null : identifyProcess(pid);
  if (pid === null || process === null) {
    throw new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `no process listens on ${qmpPath}`, {
      hint: 'Start QEMU with -qmp unix:PATH,server=on,wait=off and pass the same absolute PATH.',
    });
  }
  const released = QemuRunDirectories.in(dataDir).find(qmpPath, 'released');
  if (released !== null) {
    const { args, monitors } = released.record;
    return { qmpPath, process, args, monitors };
  }
  const commandLineArgs = commandLine(pid).slice(1);
  // A VM whose configuration file is gone can still be managed. Only its migration is refused.
  const argv = await inlineConfigFiles(commandLineArgs, workingDirectoryOf(pid)).catch(
    () => commandLineArgs,
  );
  const monitors = readMonitors(readCommandLine(argv), workingDirectoryOf(pid), qmpPath);
  const args = portableArguments(withExplicitHugePages(argv, pid), null);
  return { qmpPath, process, args, monitors };
}
