/** What a source tells its destination about a VM's TPM. The state itself travels in QEMU's stream. */

import { isAbsolute, normalize } from 'node:path';
import { z } from 'zod';
import type { Parsed } from '../../../util/input/json.ts';
import { permissionsOf, permissionsSchema } from '../host-files/directories.ts';
import { refusePassthroughTpm } from './arguments.ts';
import { ENCRYPTION_KEY_OPTIONS } from './find-swtpm.ts';
import { recordSwtpm, tpmStateOf } from './record.ts';
import { TPM_VERSIONS } from './state.ts';

const isNormalAbsolutePath = (path: string): boolean =>
  isAbsolute(path) && normalize(path) === path && !path.includes('\0');

export type TpmParameters = Parsed<typeof tpmParametersSchema>;

export const tpmParametersSchema = z.object({
  version: z.enum(TPM_VERSIONS),
  statePath: z.string().max(4096).refine(isNormalAbsolutePath).nullable(),
  /** See `TpmState.identity`. */
  identity: z.string().max(100).nullable(),
  keys: z.array(z.enum(ENCRYPTION_KEY_OPTIONS)).max(ENCRYPTION_KEY_OPTIONS.length).readonly(),
  handsOverLock: z.boolean(),
  /** Those of the state directory, and of the directories above it. */
  permissions: permissionsSchema,
});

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
