/** The launch settings of a destination QEMU, validated because they come from a peer. */

import { z } from 'zod';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { DwcpError } from '../../../util/errors.ts';
import { PARSE_OPTIONS } from '../../../util/input/validate.ts';
import { readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import {
  definitionSchema,
  differenceBetween,
  type LiveVmDefinition,
} from '../../vmm/definition.ts';
import { type RamBlockSizes, ramBlocksSchema } from '../checks/ram-blocks.ts';
import { type Confinement, confinementSchema } from '../confinement/confinement.ts';
import { type GuestCpu, guestCpuSchema } from '../cpu/guest-cpu.ts';
import { permissionsSchema, type SourcePermissions } from '../host-files/directories.ts';
import { checkArguments, checkPeerArguments } from '../launch-arguments.ts';
import { type Monitor, monitorsSchema } from '../monitors.ts';
import { parseAttachments, type TapAttachment } from '../network/attachment.ts';
import { withPortableTaps } from '../network/tap-options.ts';
import { type MigrationSettings, settingsSchema } from '../settings-schema.ts';
import { type TpmParameters, tpmParametersSchema } from '../tpm/parameters.ts';

export interface DestinationParameters {
  readonly args: readonly string[];
  /** The source asks that dwcp copy the RAM itself, outside QEMU's migration stream. */
  readonly isDirectOffered: boolean;
  /** The directory against which relative paths resolve. */
  readonly workingDirectory: string;
  readonly sharedDisks: readonly string[];
  readonly monitors: readonly Monitor[];
  readonly confinement: Confinement;
  readonly pidFile: string | null;
  readonly permissions: SourcePermissions;
  readonly taps: readonly TapAttachment[];
  readonly vm: LiveVmDefinition;
  /** The CPU that the guest sees on the source. Null for a guest that is not x86. */
  readonly cpu: GuestCpu | null;
  readonly ramBlocks: RamBlockSizes;
  readonly tpm: TpmParameters | null;
  /** The source QEMU's own migration settings, to be restored here after the migration. */
  readonly settings: MigrationSettings;
}

const launchSchema = z.object({
  memory: z.enum(['direct', 'stream']),
  folder: z.string(),
  sharedDisks: z.array(z.string()),
  monitors: monitorsSchema,
  confinement: confinementSchema,
  pidFile: z.string().nullish(),
  permissions: permissionsSchema,
  vm: definitionSchema,
  cpu: guestCpuSchema.nullable(),
  ramBlocks: ramBlocksSchema,
  tpm: tpmParametersSchema.nullable(),
  settings: settingsSchema,
});

/** Throws `ERR_DWCP_PROTOCOL` if a part is missing or malformed, because its check would be skipped. */
export function readDestinationParameters(
  launch: Readonly<Record<string, unknown>>,
): DestinationParameters {
  const checked = launchSchema.safeParse(launch, PARSE_OPTIONS);
  if (!checked.success) {
    const part = String(checked.error.issues[0]?.path[0]);
    throw protocolViolation(`the source's description of the VM has no valid "${part}"`);
  }
  const { memory, folder, pidFile, ...parameters } = checked.data;
  // The network scripts are dropped, because this host sets the taps up itself.
  const options = withPortableTaps(readCommandLine(checkArguments(launch['args'])));
  return {
    ...parameters,
    args: checkPeerArguments(writeCommandLine(options)),
    isDirectOffered: memory === 'direct',
    workingDirectory: folder,
    pidFile: pidFile?.startsWith('/') ? pidFile : null,
    taps: parseAttachments(launch),
  };
}

/** Throws `ERR_DWCP_INCOMPATIBLE` when the destination QEMU differs from the source's VM. */
export function requireSameDefinition(
  name: string,
  expected: LiveVmDefinition,
  actual: LiveVmDefinition,
): void {
  const difference = differenceBetween(expected, actual);
  if (difference === null) return;
  const what = `the destination QEMU of "${name}" would differ from the source: ${difference}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Both hosts need the same devices, files and storage, and a QEMU that supports them.',
  });
}
