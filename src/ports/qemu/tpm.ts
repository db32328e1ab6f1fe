/** What a source tells its destination about a VM's TPM. The state itself travels in QEMU's stream. */

import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';
import { ENCRYPTION_KEY_OPTIONS, TPM_VERSIONS } from '../vmm/swtpm.ts';
import { permissionsSchema } from './process-setup.ts';

/** Has no zero byte, and no segment that is empty, `.` or `..`. */
const isNormalAbsolutePath = (path: string): boolean =>
  path.startsWith('/') && !/\0|\/\/|\/\.\.?(?:\/|$)/.test(path);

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
