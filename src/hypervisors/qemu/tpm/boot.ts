/** Gives a VM that dwcp starts its swtpm, with the state in the directory of the TPM's socket. */

import { dirname, join, resolve } from 'node:path';
import { TPM_VERSIONS } from '../../../ports/vmm/swtpm.ts';
import { missingStateError } from '../../../protocols/vms/lost-state.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isListening } from '../../process/find.ts';
import { pathExists, storage } from '../../storage/storage.ts';
import { tpmSocketOf } from './arguments.ts';
import { allSwtpms, swtpmsListeningAt } from './find-swtpm.ts';
import { tpmStateOf } from './record.ts';
import { type QemuNeedingTpm, startSwtpm, swtpmBinary } from './start-swtpm.ts';
import { TpmState } from './state.ts';

interface TpmBootPlan {
  readonly binary: string;
  readonly directory: string;
  /** Null for a new TPM. */
  readonly currentState: TpmState | null;
}

/**
 * Throws if the VM would get no TPM, or a blank or outdated one. Returns null if dwcp need not
 * start a swtpm. `mayCreateState` allows a new TPM where there is no state.
 */
export async function checkTpmBoot(
  vm: string,
  args: readonly string[],
  mayCreateState: boolean,
): Promise<TpmBootPlan | null> {
  const tpmSocket = tpmSocketOf(args);
  if (tpmSocket === null) return null;
  const socket = resolve(tpmSocket);
  const listeners = await swtpmsListeningAt(socket);
  const waitingSwtpm = listeners.find(({ hasClient }) => !hasClient);
  if (waitingSwtpm !== undefined) {
    const { statePath, version } = waitingSwtpm;
    if (statePath !== null)
      await refuseOutdatedState(vm, await TpmState.current(statePath, [version]));
    return null;
  }
  if (listeners.length === 0 && isListening(socket)) return null;
  const directory = dirname(socket);
  const current = await TpmState.current(directory, TPM_VERSIONS);
  if (current === null && !(mayCreateState && (await pathExists(directory)))) {
    const remedy = 'A new TPM needs that directory, declared as a --shared-disk or --local-disk.';
    throw missingStateError(vm, `${directory} has no TPM state for "${vm}"`, remedy);
  }
  await refuseOutdatedState(vm, current);
  if (current !== null) await refuseUnusableState(vm, socket, current);
  return { binary: swtpmBinary(vm), directory, currentState: current };
}

/** Returns the arguments with which QEMU reaches its TPM. */
export async function withBootTpm(
  client: QemuNeedingTpm,
  mayCreateState: boolean,
): Promise<readonly string[]> {
  const boot = await checkTpmBoot(client.vm, client.args, mayCreateState);
  if (boot === null) return client.args;
  const account = await client.account();
  // A generation is used in place, so that swtpm's lock keeps a second copy of the VM from starting.
  const state = boot.currentState?.isInGenerationDirectory
    ? boot.currentState
    : await createFirstStateGeneration(client.vm, boot);
  return startSwtpm({ ...client, account, binary: boot.binary, state });
}

async function createFirstStateGeneration(
  vm: string,
  { directory, currentState }: TpmBootPlan,
): Promise<TpmState> {
  const state = await TpmState.create(directory, currentState?.version ?? '2.0');
  if (currentState !== null) {
    const { mode } = await storage.stat(currentState.file);
    await storage.createFile(state.file, await storage.readFile(currentState.file), mode & 0o777);
  }
  await state.makeCurrent(vm, true);
  return state;
}

async function refuseOutdatedState(vm: string, state: TpmState | null): Promise<void> {
  if (state === null || !(await state.isMarkedOutdated())) return;
  const what = `the TPM state of "${vm}" in ${state.directory} is out of date: the VM has migrated away from it`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Start the VM on the host where it last ran, or copy the state from there. To accept the old state, remove ${join(state.path, 'left')}.`,
  });
}

async function refuseUnusableState(vm: string, socket: string, state: TpmState): Promise<void> {
  const { directory } = state;
  const refuse = (what: string, hint: string): never => {
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', `the TPM state in ${directory} ${what}`, { hint });
  };
  const owner = (await state.vm()) ?? vm;
  if (owner !== vm) {
    const hint = `Give each VM's TPM socket a directory of its own. If the VM was renamed, remove ${join(state.path, 'vm')}.`;
    refuse(`belongs to "${owner}", not to "${vm}"`, hint);
  }
  const activeSwtpm = allSwtpms().find(
    (each) => each.hasClient && tpmStateOf(each)?.directory === directory,
  );
  if (activeSwtpm !== undefined) {
    refuse(`is in use by a swtpm (pid ${activeSwtpm.process.pid})`, 'Stop the VM that uses it.');
  }
  if (await state.isEncrypted()) {
    const hint = `Start a swtpm with its --key that waits at ${socket}, then start "${vm}" again.`;
    refuse('is encrypted, and dwcp has no key for it', hint);
  }
}
