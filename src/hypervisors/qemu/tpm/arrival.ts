/** Gives a destination QEMU its swtpm: one that the operator has waiting, or else a new one. */

import { constants } from 'node:fs';
import { resolve } from 'node:path';
import type { TpmParameters } from '../../../ports/qemu/tpm.ts';
import type { QemuAllowed } from '../../../ports/vmm/host.ts';
import { TPM_VERSIONS } from '../../../ports/vmm/swtpm.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isListening } from '../../process/find.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';
import { createMissingDirectories, requireDirectoryAvailable } from '../host-files/directories.ts';
import { refusePassthroughTpm, tpmSocketOf } from './arguments.ts';
import { allSwtpms, type Swtpm, swtpmsListeningAt } from './find-swtpm.ts';
import { tpmStateOf } from './record.ts';
import { type QemuNeedingTpm, startSwtpm, swtpmBinary } from './start-swtpm.ts';
import { TpmState } from './state.ts';

export interface TpmArrivalOptions extends QemuNeedingTpm {
  /** Null if the source could not inspect its emulator. */
  readonly parameters: TpmParameters | null;
  /** The directory against which relative paths resolve. */
  readonly workingDirectory: string;
  readonly allowed: QemuAllowed | undefined;
  /** A dry run, which changes nothing on this host. */
  readonly isDryRun: boolean;
  readonly warnings: WarningCollector;
}

/** Returns the arguments with which QEMU reaches its TPM. */
export async function withArrivingTpm(arrival: TpmArrivalOptions): Promise<readonly string[]> {
  const { vm, args, parameters, isDryRun } = arrival;
  refusePassthroughTpm(vm, args);
  const tpmSocket = tpmSocketOf(args);
  if (tpmSocket === null) return args;
  const socket = resolve(arrival.workingDirectory, tpmSocket);
  const sourceState = tpmStateOf(parameters);
  const sharesStateDirectory =
    parameters?.identity != null && (await sourceState?.identity()) === parameters.identity;
  const listeners = await swtpmsListeningAt(socket);
  const waitingSwtpm = listeners.find((swtpm) =>
    canReceiveTpmState(swtpm, parameters, sharesStateDirectory),
  );
  if (waitingSwtpm !== undefined) {
    checkWaitingSwtpm(vm, socket, waitingSwtpm, parameters);
    return isDryRun ? withBlankTpm(arrival, waitingSwtpm) : args;
  }
  // Some other emulator waits, or one that this agent may not inspect.
  if (listeners.length === 0 && isListening(socket)) {
    return isDryRun ? withBlankTpm(arrival, null) : args;
  }
  if (parameters === null || sourceState === null || parameters.keys.length > 0) {
    throw waitingSwtpmRequiredError(vm, socket, parameters, sharesStateDirectory);
  }
  const binary = swtpmBinary(vm);
  const { directory, version } = sourceState;
  await requireDirectoryAvailable(vm, directory, arrival.allowed);
  await checkStateDirectoryWritable(vm, directory);
  if (!sharesStateDirectory) await checkTpmDirectoryUnused(vm, directory, arrival.warnings);
  if (isDryRun) return withBlankTpm(arrival, null);
  const account = await arrival.account();
  const hasMadeDirectory = !(await storage.exists(directory));
  await createMissingDirectories(directory, { permissions: parameters.permissions, account });
  const state = await TpmState.create(directory, version);
  return startSwtpm({
    ...arrival,
    account,
    binary,
    state,
    isShared: sharesStateDirectory,
    hasMadeDirectory,
  });
}

/** A swtpm on the source's own directory would fail on its lock, or overwrite its state. */
function canReceiveTpmState(
  swtpm: Swtpm,
  parameters: TpmParameters | null,
  sharesStateDirectory: boolean,
): boolean {
  if (swtpm.hasClient) return false;
  if (!sharesStateDirectory || tpmStateOf(swtpm)?.directory !== tpmStateOf(parameters)?.directory)
    return true;
  return swtpm.handsOverLock && parameters?.handsOverLock === true;
}

/** A dry run uses a blank TPM in its run directory, and so touches no swtpm and no state. */
async function withBlankTpm(
  arrival: TpmArrivalOptions,
  waitingSwtpm: Swtpm | null,
): Promise<readonly string[]> {
  const { vm, parameters, runDirectory } = arrival;
  const account = await arrival.account();
  const binary = (waitingSwtpm && (await trustedBinaryOf(waitingSwtpm))) ?? swtpmBinary(vm);
  const state = await TpmState.create(runDirectory, (parameters ?? waitingSwtpm)?.version ?? '2.0');
  return startSwtpm({ ...arrival, account, binary, state });
}

/** Any user can name a process swtpm, and the agent must not run that user's program. */
async function trustedBinaryOf(swtpm: Swtpm): Promise<string | null> {
  const binary = `/proc/${swtpm.process.pid}/exe`;
  const status = await storage.stat(binary).catch(() => null);
  return status !== null && [0, process.geteuid?.()].includes(status.uid) ? binary : null;
}

function checkWaitingSwtpm(
  vm: string,
  socket: string,
  waitingSwtpm: Swtpm,
  parameters: TpmParameters | null,
): void {
  if (parameters === null) return;
  const refuse = (difference: string): never => {
    const what = `the swtpm that waits at ${socket} for "${vm}" ${difference}`;
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
      hint: "Start it with the options of the source's swtpm.",
    });
  };
  if (waitingSwtpm.version !== parameters.version) {
    refuse(`is a TPM ${waitingSwtpm.version}, and the VM has a TPM ${parameters.version}`);
  }
  const missingKey = parameters.keys.find((key) => !waitingSwtpm.keys.includes(key));
  if (missingKey !== undefined)
    refuse(`has no --${missingKey}, and the VM's TPM state is encrypted`);
}

function waitingSwtpmRequiredError(
  vm: string,
  socket: string,
  parameters: TpmParameters | null,
  sharesStateDirectory: boolean,
): DwcpError {
  const [key] = parameters?.keys ?? [];
  let why = 'the source did not say which emulator it has';
  if (parameters !== null) why = 'its state is not in a directory';
  if (key !== undefined) why = `its state is encrypted (swtpm --${key}), and dwcp carries no keys`;
  const state = sharesStateDirectory ? ', but with another state directory' : '';
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot provide the TPM of "${vm}": ${why}`, {
    hint: `Start a swtpm at the destination that waits at ${socket}, with the source's options${state}. Then migrate again.`,
  });
}

async function checkStateDirectoryWritable(vm: string, directory: string): Promise<void> {
  const existingAncestor = await storage.nearestExisting(directory);
  const access = storage.access(`${existingAncestor}/`, constants.W_OK);
  if (await access.then(() => true, nullUnlessHung)) return;
  const what = `the destination cannot keep the TPM state of "${vm}" in ${directory}`;
  throw new DwcpError('ERR_DWCP_STORAGE', what, {
    hint: `Let its agent write to ${existingAncestor}.`,
  });
}

/** The same path on this host may hold the TPM of another VM. */
async function checkTpmDirectoryUnused(
  vm: string,
  directory: string,
  warnings: WarningCollector,
): Promise<void> {
  const state = await TpmState.current(directory, TPM_VERSIONS);
  const activeSwtpm = allSwtpms().find(
    (swtpm) => swtpm.hasClient && tpmStateOf(swtpm)?.directory === directory,
  );
  const isWanted = state !== null && !(await state.isMarkedOutdated());
  const owner = isWanted ? await state.vm() : null;
  if (isWanted && owner === null) {
    warnings.warn(
      `${directory} at the destination holds a TPM state that dwcp does not know; that of "${vm}" takes its place, and the old one is kept beside it`,
    );
  }
  if (activeSwtpm === undefined && (owner ?? vm) === vm) return;
  const otherVmLabel =
    activeSwtpm === undefined ? `"${owner}"` : `another VM (swtpm, pid ${activeSwtpm.process.pid})`;
  const what = `${directory} holds the TPM state of "${vm}" at the source, and that of ${otherVmLabel} at the destination`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: "Give each VM's TPM a directory of its own, or start a swtpm at the destination that waits for this VM and uses another directory.",
  });
}
