/** Describes a running VM's TPM for a migration. */

import type { TpmParameters } from '../../../ports/qemu/tpm.ts';
import { permissionsOf } from '../host-files/directories.ts';
import { refusePassthroughTpm } from './arguments.ts';
import { recordSwtpm, tpmStateOf } from './record.ts';

/** Null if the VM has no TPM, or an emulator that dwcp cannot inspect. */
export async function describeTpm(
  vm: string,
  pid: number,
  runDirectory: string,
  args: readonly string[],
): Promise<TpmParameters | null> {
  refusePassthroughTpm(vm, args);
  const record = await recordSwtpm(runDirectory, pid, args);
  if (record === null) return null;
  const { version, statePath, keys, handsOverLock } = record;
  const state = tpmStateOf(record);
  const permissions = await permissionsOf(state === null ? [] : [state.directory]);
  return {
    version,
    statePath,
    keys,
    handsOverLock,
    identity: (await state?.identity()) ?? null,
    permissions,
  };
}
