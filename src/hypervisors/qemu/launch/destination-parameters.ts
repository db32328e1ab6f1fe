/** The launch settings of a destination QEMU, validated because they come from a peer. */
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import { readOfferedDataPath } from '../../../protocols/qemu/launch-memory.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readCommandLine, writeCommandLine } from '../../vmm/command-line.ts';
import { asDefinition, differenceBetween, type LiveVmDefinition } from '../../vmm/definition.ts';
import { NAMED_FILES_KEY } from '../../vmm/disks/contents/named-files.ts';
import { JITLESS_PARSE_OPTIONS } from '../../vmm/parse-options.ts';
import { asRamBlocks, type RamBlockSizes } from '../checks/ram-blocks.ts';
import { asConfinement, type Confinement } from '../confinement/confinement.ts';
import { asGuestCpu, type GuestCpu } from '../cpu/guest-cpu.ts';
import { asPermissions, type SourcePermissions } from '../host-files/directories.ts';
import { checkArguments, checkPeerArguments } from '../launch-arguments.ts';
import { asMonitors, type Monitor } from '../monitors.ts';
import { parseAttachments, type TapAttachment } from '../network/attachment.ts';
import { ATTACHMENTS_SUPPORT_KEY } from '../network/source-warnings.ts';
import { withPortableTaps } from '../network/tap-options.ts';
import { type MigrationSettings, settingsSchema } from '../settings-schema.ts';
import { asTpmParameters, type TpmParameters } from '../tpm/parameters.ts';

/**
 * The parameters that a source may expect (`WarningCollector.expectDestinationSupport`), and that
 * this release acts on.
 */
export const SUPPORTED_SOURCE_EXPECTATIONS: readonly string[] = [
  // One on each line.
  ATTACHMENTS_SUPPORT_KEY,
  'confinement',
  NAMED_FILES_KEY,
  'settings',
  'bitmaps',
];

export interface DestinationParameters {
  readonly args: readonly string[];
  /** The source asks that dwcp copy the RAM itself, outside QEMU's migration stream. */
  readonly isDirectOffered: boolean;
  /** The source can send pages while QEMU starts, and waits with the rest. Older releases cannot. */
  readonly awaitsStart: boolean;
  /** The directory against which relative paths resolve. */
  readonly workingDirectory: string;
  readonly sharedDisks: readonly string[];
  readonly monitors: readonly Monitor[];
  readonly confinement: Confinement;
  readonly pidFile: string | null;
  readonly permissions: SourcePermissions;
  readonly taps: readonly TapAttachment[];
  /** Null if the source runs an older release, which sends only the command line. */
  readonly vm: LiveVmDefinition | null;
  /**
   * The CPU that the guest sees on the source. Null if the source runs an older release; the guest
   * then gets whatever CPU its arguments yield on this host.
   */
  readonly cpu: GuestCpu | null;
  readonly ramBlocks: RamBlockSizes;
  readonly tpm: TpmParameters | null;
  /**
   * The source QEMU's own migration settings, to be restored here after the migration. Null if the
   * source runs an older release.
   */
  readonly settings: MigrationSettings | null;
}

export function readDestinationParameters(
  launch: Readonly<Record<string, unknown>>,
): DestinationParameters {
  const argv = checkArguments(launch['args']);
  const taps = parseAttachments(launch);
  // If the source described its tap interfaces, drop its network scripts, because this host sets
  // the taps up itself. Otherwise the scripts stay in the arguments, and `checkPeerArguments`
  // refuses them.
  const args = taps === null ? argv : writeCommandLine(withPortableTaps(readCommandLine(argv)));
  const { folder, sharedDisks, pidFile } = launch;
  return {
    args: checkPeerArguments(args),
    isDirectOffered: readOfferedDataPath(launch) === 'direct',
    awaitsStart: launch['awaitsStart'] === true,
    workingDirectory: typeof folder === 'string' ? folder : '',
    sharedDisks: Array.isArray(sharedDisks) ? sharedDisks.filter(isString) : [],
    monitors: asMonitors(launch['monitors']),
    confinement: asConfinement(launch['confinement']),
    pidFile: isString(pidFile) && pidFile.startsWith('/') ? pidFile : null,
    permissions: asPermissions(launch['permissions']),
    taps: taps ?? [],
    vm: asDefinition(launch['vm']),
    cpu: asGuestCpu(launch['cpu']),
    ramBlocks: asRamBlocks(launch['ramBlocks']),
    tpm: asTpmParameters(launch['tpm']),
    settings: settingsSchema.safeParse(launch['settings'], JITLESS_PARSE_OPTIONS).data ?? null,
  };
}

function isString(value: unknown): value is string {
  return typeof value === 'string';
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

/**
 * Throws `ERR_DWCP_INCOMPATIBLE` if the machine type, CPU or memory size differs from the source's.
 * This coarse check is used when the source runs an older release, which sends no full VM
 * definition.
 */
export function requireSameMachine(expected: GuestDescription, actual: GuestDescription): void {
  const keys = new Set([...Object.keys(expected.machine), ...Object.keys(actual.machine)]);
  const pairs = [...keys].map((key) => [key, expected.machine[key], actual.machine[key]] as const);
  for (const [key, sourceValue, destinationValue] of [
    ...pairs,
    ['memoryBytes', expected.memoryBytes, actual.memoryBytes] as const,
  ]) {
    if (sourceValue === destinationValue) continue;
    throw new DwcpError(
      'ERR_DWCP_INCOMPATIBLE',
      `the virtual hardware would differ after the migration: ${key} of "${expected.name}" is ${sourceValue} at the source and ${destinationValue} at the destination`,
      { hint: 'Both hosts need a QEMU that has this machine type and CPU model.' },
    );
  }
}
