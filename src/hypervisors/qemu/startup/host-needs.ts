/**
 * Gives a VM whose arguments come from another host what it needs of this one: its account, its
 * sandbox, and the directories for its files. Migrations and defined VMs both start here.
 */

import { dirname, isAbsolute, resolve } from 'node:path';
import type { Confinement, SourcePermissions } from '../../../ports/qemu/process-setup.ts';
import type { Account } from '../../../ports/vmm/account.ts';
import type { QemuAllowed } from '../../../ports/vmm/host.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { storage } from '../../storage/storage.ts';
import { formatNamedId } from '../../vmm/host/account.ts';
import type { RunningQemu } from '../../vmm/launch.ts';
import { dataDirectoryOf } from '../../vmm/run-directory.ts';
import { admitAccount } from '../confinement/admission.ts';
import { filesCreatedByQemu, outputFilesOf } from '../host-files/created-files.ts';
import {
  chownToVmUser,
  createMissingDirectories,
  existsOrMayBeCreated,
  isInAllowedDirectory,
  makeSearchable,
  requireDirectoryAvailable,
} from '../host-files/directories.ts';
import { dryRunArguments } from '../host-files/dry-run-arguments.ts';
import { narrowExistingOutputs, umaskForOutputs } from '../host-files/private-outputs.ts';
import type { DestinationParameters } from '../launch/destination-parameters.ts';
import { monitorLinkPaths, monitorSocketsByLinkPath } from '../monitors.ts';
import { type ConfinedStartOptions, launchConfined } from './confined-start.ts';
import { withSecretsInFiles } from './secret-files.ts';

export interface ProvisionedStartOptions extends ConfinedStartOptions {
  readonly vm: string;
  readonly permissions: SourcePermissions;
  /** The files that the agent creates once the VM has arrived. */
  readonly filesCreatedAfterArrival: readonly string[];
  readonly warnings?: WarningCollector;
}

export interface PidAndMonitorFiles {
  readonly pidFile: string | undefined;
  /** The pid file and the monitors. */
  readonly filesCreatedAfterArrival: readonly string[];
}

/**
 * Decides which files of an incoming VM this host provides, and changes nothing. Warns about those
 * that the VM can do without, and throws `ERR_DWCP_INCOMPATIBLE` for the others.
 */
export async function allowedPidAndMonitorFiles(
  vm: string,
  parameters: DestinationParameters,
  allowed: QemuAllowed | undefined,
  warnings: WarningCollector,
): Promise<PidAndMonitorFiles> {
  await requireDirectoriesAvailable(vm, parameters, allowed);
  const warnUnlessAllowed = (file: string, mayCreateFile: boolean): boolean => {
    if (!mayCreateFile)
      warnings.warn(`${file} is not created: it is outside qemu.allow.directories`);
    return mayCreateFile;
  };
  const monitors: string[] = [];
  for (const file of monitorLinkPaths(parameters.monitors))
    if (warnUnlessAllowed(file, await existsOrMayBeCreated(dirname(file), allowed)))
      monitors.push(file);
  const pidFile = parameters.pidFile === null ? null : resolve(parameters.pidFile);
  if (
    pidFile !== null &&
    warnUnlessAllowed(pidFile, await isInAllowedDirectory(pidFile, allowed))
  ) {
    return { pidFile, filesCreatedAfterArrival: [...monitors, pidFile] };
  }
  return { pidFile: undefined, filesCreatedAfterArrival: monitors };
}

/** As `admitAccount`, and warns about the part of the VM's sandbox that dropping to the account costs. */
export async function admitAccountAndWarn(
  vm: string,
  confinement: Confinement,
  allowed: QemuAllowed | undefined,
  warnings: WarningCollector | undefined,
): Promise<Account | null> {
  const account = await admitAccount(vm, confinement, allowed);
  if (account !== null && confinement.deniesElevation) {
    warnings?.warn(
      `the destination's sandbox lacks elevateprivileges=deny, which would keep QEMU from dropping to user ${formatNamedId(account.user)}; after that, QEMU has no privilege and can gain none`,
    );
  }
  return account;
}

/** As `launchConfined`, once this host has admitted the VM and created its directories. */
export async function provisionAndLaunch(start: ProvisionedStartOptions): Promise<RunningQemu> {
  const { vm, qemu, args, workingDirectory, confinement, permissions, filesCreatedAfterArrival } =
    start;
  const account = await admitAccountAndWarn(vm, confinement, qemu.allow, start.warnings);
  await requireDirectoriesAvailable(vm, start, qemu.allow);
  const owners = { permissions, account };
  const files = filesCreatedByQemu(args).map((file) => resolve(workingDirectory, file));
  const directories = [...files, ...filesCreatedAfterArrival].map((file) => dirname(resolve(file)));
  if (confinement.root !== null) directories.push(resolve(confinement.root));
  for (const directory of directories) {
    if (await existsOrMayBeCreated(directory, qemu.allow))
      await createMissingDirectories(directory, owners);
  }
  // QEMU replaces a socket, but a log that exists keeps its owner.
  const newFiles: string[] = [];
  for (const file of files)
    if (!(await storage.exists(file)) || (await storage.stat(file)).isSocket()) newFiles.push(file);
  const outputs = outputFilesOf(args).map((file) => resolve(workingDirectory, file));
  await narrowExistingOutputs(outputs, permissions);
  const umask = (confinement.umask ?? 0) | umaskForOutputs(outputs, permissions);
  const started = await withSecretsInFiles(args, start.runDirectory, (publicArgs) =>
    launchConfined({ ...start, args: publicArgs, confinement: { ...confinement, account, umask } }),
  );
  for (const file of newFiles) {
    const isInVmUserDirectory =
      (await storage.statIfPresent(dirname(file)))?.uid === account?.user.id;
    if (isInVmUserDirectory || (await isInAllowedDirectory(file, qemu.allow)))
      await chownToVmUser(file, owners);
  }
  return started;
}

/** Lets the VM's user reach those monitors that were theirs at the source. */
export async function chownMonitorSockets(
  parameters: DestinationParameters,
  runDirectory: string,
): Promise<void> {
  const {
    permissions,
    confinement: { account },
  } = parameters;
  if (account === null || process.geteuid?.() !== 0) return;
  for (const [path, socket] of monitorSocketsByLinkPath(parameters.monitors, runDirectory)) {
    if (permissions[path]?.uid !== account.user.id) continue;
    const ancestorDirectories = [
      runDirectory,
      dirname(runDirectory),
      dataDirectoryOf(runDirectory),
    ];
    for (const directory of ancestorDirectories) await makeSearchable(directory);
    await chownToVmUser(socket, { permissions, account }, path);
  }
}

/** The same start for a dry run, which creates nothing outside its run directory. */
export async function asDryRunStart(
  start: ProvisionedStartOptions,
): Promise<ProvisionedStartOptions> {
  const { vm, args, workingDirectory, confinement, runDirectory } = start;
  const root = confinement.root === null ? null : runDirectory;
  return {
    ...start,
    args: await dryRunArguments(vm, args, workingDirectory),
    confinement: { ...confinement, root },
    filesCreatedAfterArrival: [],
  };
}

export async function requireDirectoriesAvailable(
  vm: string,
  { args, confinement }: Pick<ConfinedStartOptions, 'args' | 'confinement'>,
  allowed: QemuAllowed | undefined,
): Promise<void> {
  // A relative path needs none: without its directory, QEMU starts in the agent's.
  for (const file of filesCreatedByQemu(args).filter(isAbsolute)) {
    await requireDirectoryAvailable(vm, dirname(resolve(file)), allowed);
  }
  if (confinement.root !== null)
    await requireDirectoryAvailable(vm, resolve(confinement.root), allowed);
}
