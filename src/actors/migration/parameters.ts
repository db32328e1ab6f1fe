/**
 * Builds a migration's parameters, which both hosts agree on, from the operator's options,
 * the VM's description and the host's defaults.
 */

import type { MigrateOptions } from '../../api.ts';
import { ABILITIES_BY_GUEST_KIND, type MigratedKind } from '../../ports/guest-kinds.ts';
import type { Guest, GuestDescription, MigrationRequestOptions } from '../../ports/hypervisor.ts';
import type { Guarded } from '../../ports/lease.ts';
import { EMPTY_LAUNCH } from '../../ports/vmm/launch-data.ts';
import {
  JSON_FIELD_BYTES_MAX,
  type MigrationParameters,
  RESUME_GRACE_MS_MAX,
} from '../../protocols/migration/types.ts';
import type { SettingValues } from '../../protocols/settings/table.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { PAGE_BYTES } from '../../util/pages.ts';
import { call, type Steps, tryCall } from '../../util/steps.ts';
import type { NodeView } from '../view/view.ts';
import type { HostVolumes } from '../volumes/volumes.ts';

export interface MigrationHostSettings {
  readonly volumes?: HostVolumes | undefined;
  readonly view: Pick<NodeView, 'settings'>;
}

export const DEFAULT_MAX_DOWNTIME_MS = 300;

export interface OptionsWithDefaults extends MigrateOptions, Guarded {
  /**
   * A plan's choice, which replaces the setting. Unlike `allowPostcopy`, it lets a VM that cannot
   * use post-copy migrate without it.
   */
  readonly postcopyDefault?: boolean | undefined;
}

export interface DescriptionForMigration extends GuestDescription {
  /** Post-copy is allowed by default, but the VM's disks rule it out. */
  readonly skipsDefaultPostcopy?: boolean;
}

/** Gets the VM's current description for a migration with these options. */
export function* describeForMigration(
  guest: Guest,
  options: OptionsWithDefaults & Pick<MigrationRequestOptions, 'mayGoDirect' | 'nvramNeighbor'>,
  host: MigrationHostSettings,
): Steps<DescriptionForMigration> {
  const vmm = guest.vmm ?? guest.stopped;
  if (!vmm) return guest.description;
  const describe = (mayPostcopy: boolean): Steps<GuestDescription> =>
    call((done) => {
      const requestOptions = { ...options, mayPostcopy };
      if (host.volumes) host.volumes.describe(vmm, requestOptions, done);
      else vmm.describe(requestOptions, done);
    });
  const mayPostcopy =
    options.verify !== 'strict' &&
    ABILITIES_BY_GUEST_KIND[guest.description.kind].postcopy &&
    (options.allowPostcopy ?? postcopyDefaultOf(options, host.view.settings()));
  const description = yield* describe(mayPostcopy);
  if (!mayPostcopy || options.allowPostcopy === true) return description;
  // Only a description tells which disks are copied, and by then it has chosen the data path.
  if (yield* disksAllowPostcopy(guest, description)) return description;
  return { ...(yield* describe(false)), skipsDefaultPostcopy: true };
}

function postcopyDefaultOf(options: OptionsWithDefaults, settings: SettingValues): boolean {
  return options.postcopyDefault ?? settings['migrations.allowPostcopy'];
}

/** Storage that cannot be handed over at all is refused later, by the preflight check. */
function* disksAllowPostcopy(
  { handover }: Guest,
  { disks = [], launch }: GuestDescription,
): Steps<boolean> {
  if (disks.length > 0 || handover === undefined) return disks.length === 0;
  return (yield* tryCall((done) => handover.check({ launch, allowPostcopy: true }, done))).ok;
}

export function buildMigrationParameters(
  name: Pick<MigrationParameters, 'migrationId' | 'transferId' | 'epoch'>,
  description: DescriptionForMigration,
  options: OptionsWithDefaults,
  settings: SettingValues,
): Outcome<MigrationParameters> {
  const { kind, memoryBytes, pageBytes, machine, launch, disks = [] } = description;
  const { verify = 'after' } = options;
  const postcopyError = postcopyRefusal(kind, options, disks.length > 0);
  // Fail only if the operator explicitly asked for post-copy. As a default it is simply skipped.
  if (postcopyError !== null && options.allowPostcopy === true) return failed(postcopyError);
  const isPostcopyDefault =
    postcopyDefaultOf(options, settings) && !description.skipsDefaultPostcopy;
  const launchJson = JSON.stringify(launch);
  if (launchJson.length > JSON_FIELD_BYTES_MAX)
    return failed(launchConfigTooLargeError(description, launchJson));
  return succeeded({
    ...name,
    guestName: description.name,
    guestKind: kind,
    memoryBytes,
    pageBytes,
    machine,
    launch,
    maxDowntimeMs: options.maxDowntimeMs ?? DEFAULT_MAX_DOWNTIME_MS,
    resumeGraceMs: options.hold ? RESUME_GRACE_MS_MAX : settings['migrations.resumeGraceMs'],
    verify: verify === 'off' || ABILITIES_BY_GUEST_KIND[kind].isLive ? verify : 'strict',
    allowPostcopy: postcopyError === null && (options.allowPostcopy ?? isPostcopyDefault),
    ...(disks.length === 0 ? {} : { disks }),
    ...(options.hold ? { isHeld: true } : {}),
    ...(options.hold && options.cutoverAt ? { cutoverAt: options.cutoverAt } : {}),
  });
}

/**
 * The size of the VM's memory plus the used part of its disks, which is the most that the first
 * pre-copy round can send.
 */
export function firstRoundBytesOf({ memoryBytes, disks = [] }: MigrationParameters): number {
  return disks.reduce((sum, { usedBytes }) => sum + usedBytes, memoryBytes);
}

/**
 * Rebuilds the VM's description on the destination, from the migration parameters that the source
 * sent.
 */
export function guestDescriptionOf(
  parameters: MigrationParameters,
  source: string,
  { volumes }: Pick<MigrationHostSettings, 'volumes'>,
): GuestDescription {
  return {
    kind: parameters.guestKind,
    name: parameters.guestName,
    memoryBytes: parameters.memoryBytes,
    pageBytes: parameters.pageBytes,
    machine: parameters.machine,
    launch: parameters.launch,
    ...(parameters.disks && { disks: parameters.disks }),
    ...(volumes && {
      logged: volumes.registry.loggedVolumesFor(parameters.guestName),
      source: volumes.sourceFilesOf(parameters.guestName, source),
    }),
  };
}

function launchConfigTooLargeError(
  { name, kind }: GuestDescription,
  launchJson: string,
): DwcpError {
  const [size, limit] = [Math.ceil(launchJson.length / 1024), JSON_FIELD_BYTES_MAX / 1024];
  const what = `the configuration of "${name}" takes ${size} KiB, and a migration carries at most ${limit} KiB`;
  const hint =
    kind === 'libvirt'
      ? 'Its XML counts twice, as it runs and as it is defined. Shorten its description or metadata, or delete snapshots.'
      : 'Its command line, devices and backing chains count. Restart it with fewer, or with long values in files (file=, path=).';
  return new DwcpError('ERR_DWCP_LIMIT', what, { hint, isRetryable: false });
}

function postcopyRefusal(
  kind: MigratedKind,
  options: MigrateOptions,
  hasDisks: boolean,
): DwcpError | null {
  if (hasDisks) {
    const what = 'post-copy cannot be used for a VM whose disks are copied';
    return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Omit --allow-postcopy, or put the disks on shared storage.',
    });
  }
  if (!ABILITIES_BY_GUEST_KIND[kind].postcopy) {
    return new DwcpError(
      'ERR_DWCP_UNSUPPORTED',
      `a VM of kind ${kind} cannot be migrated by post-copy`,
      {
        hint: 'Omit --allow-postcopy; only QEMU VMs support it.',
      },
    );
  }
  if (options.verify !== 'strict') return null;
  const what =
    'post-copy resumes the VM before its memory has arrived, so strict verification is impossible';
  return new DwcpError('ERR_DWCP_USAGE', what, {
    hint: 'Choose either --allow-postcopy or --verify strict.',
  });
}

/**
 * Placeholder migration parameters for a session that is restored after an agent restart. Such a
 * session only finds out who owns the VM, and sends no memory.
 */
export const PLACEHOLDER_PARAMETERS: Omit<
  MigrationParameters,
  'migrationId' | 'guestName' | 'guestKind' | 'epoch'
> = {
  transferId: 0,
  memoryBytes: PAGE_BYTES,
  pageBytes: PAGE_BYTES,
  machine: {},
  launch: EMPTY_LAUNCH,
  maxDowntimeMs: DEFAULT_MAX_DOWNTIME_MS,
  resumeGraceMs: 0,
  verify: 'off',
  allowPostcopy: false,
};
