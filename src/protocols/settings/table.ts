/**
 * The settings of the whole cluster, one row each. Any member can write to the log, so no row may
 * name a program, a fence device, a secret or an allow list.
 */
import { z } from 'zod';
import { DISK_POLICIES } from '../../ports/guest-description.ts';
import type { SettingValue } from '../../ports/settings.ts';
import { DEFAULT_SHUTDOWN } from '../../ports/shutdown.ts';
import { NO_FENCING } from '../../ports/vms.ts';
import {
  bandwidth,
  durationMs,
  flag,
  integerInRange,
  keyword,
  subnetOrOff,
} from '../../util/input/schemas.ts';
import { RESUME_GRACE_MS_MAX } from '../migration/types.ts';
import { formatSetting } from './format.ts';

interface SettingRow<T extends SettingValue> {
  readonly schema: z.ZodType<T>;
  /**
   * A lower value was surely meant in another unit, so nobody can set it. One that is stored already,
   * or in a host's file, still applies: the default in its place would be a surprise too.
   */
  readonly floor?: { readonly value: number; readonly allowsZero: boolean };
  readonly default: NoInfer<T>;
  readonly help: string;
  /**
   * The option of `startNode` with which a host overrides the setting. The agent's file has it under
   * the setting's key. Null if all hosts must agree.
   */
  readonly hostOption: string | null;
}

const row = <T extends SettingValue>(fields: SettingRow<T>): SettingRow<T> => fields;

const HOUR_MS = 3_600_000;
const DAY_MS = 86_400_000;

const SHARED_DIRECTORIES_MAX = 16;
/** Absolute, below the root, and without `.` or `..` as a part. */
const DIRECTORY_PATTERN = /^(?=.{2,255}$)(?:\/(?!\.{1,2}(?:\/|$))[^/\p{Cc}]+)+$/u;

const directoryList = z
  .string(
    `up to ${SHARED_DIRECTORIES_MAX} full paths with commas between them, such as /srv/nfs,/dev/san`,
  )
  .overwrite((text) =>
    [...new Set(splitDirectories(text).map((each) => each.replace(/(?<=[^/])\/+$/, '')))].join(),
  )
  .refine((text) => {
    const paths = splitDirectories(text);
    return (
      paths.length <= SHARED_DIRECTORIES_MAX && paths.every((each) => DIRECTORY_PATTERN.test(each))
    );
  });

export const SETTINGS = {
  'failover.leaseMs': row({
    schema: durationMs({ min: 2_000, max: 600_000 }),
    default: 20_000,
    help: "How long a host's protected VMs may run without renewing their lease. At least five times group.electionMs, which also raises the default.",
    hostOption: null,
  }),
  'failover.protect': row({
    schema: flag,
    default: false,
    help: 'Whether each VM is protected when it is first defined or adopted. For the VMs that exist already, run "dwcp vm protect --all".',
    hostOption: null,
  }),
  'fencing.afterMs': row({
    schema: durationMs({ min: 0, max: DAY_MS }),
    floor: { value: 5_000, allowsZero: false },
    default: NO_FENCING.afterMs,
    help: 'Fence a host whose agent is unreachable for this long, even if its VMs still run. Also the delay after a failed attempt.',
    hostOption: 'fencing.afterMs',
  }),
  'fencing.timeoutMs': row({
    schema: durationMs({ min: 1, max: HOUR_MS }),
    floor: { value: 1_000, allowsZero: false },
    default: NO_FENCING.timeoutMs,
    help: 'The time limit of a fence agent or the fencing command, after which it is killed and counts as failed.',
    hostOption: 'fencing.timeoutMs',
  }),
  'fencing.shutdownMs': row({
    schema: durationMs({ min: 0, max: DAY_MS }),
    floor: { value: 5_000, allowsZero: true },
    default: NO_FENCING.shutdownMs,
    help: 'How long fencing waits for a host after it last announced a shutdown or reboot.',
    hostOption: 'fencing.shutdownMs',
  }),
  'fencing.monitorMs': row({
    schema: durationMs({ min: 0, max: DAY_MS }),
    floor: { value: 5_000, allowsZero: true },
    default: NO_FENCING.monitorMs,
    help: 'How often each fence agent is tested. With 0, only when its host comes up, or while it fails or is distrusted.',
    hostOption: 'fencing.monitorMs',
  }),
  'shutdown.vms': row({
    schema: keyword(['stop', 'migrate']),
    default: DEFAULT_SHUTDOWN.vms,
    help: 'What a host does with its VMs when it shuts down. "migrate" evacuates it first, and stops only the VMs that cannot leave.',
    hostOption: 'shutdown.vms',
  }),
  'shutdown.timeoutMs': row({
    schema: durationMs({ min: 1_000, max: HOUR_MS }),
    default: DEFAULT_SHUTDOWN.timeoutMs,
    help: 'How long the evacuation before a shutdown may take, and then how long each guest may take before it is saved or killed.',
    hostOption: 'shutdown.timeoutMs',
  }),
  'drain.disks': row({
    schema: keyword(DISK_POLICIES),
    default: 'shared',
    help: 'The default of --disks for "host drain", "host restore" and "evacuate". With "auto" they copy local disks.',
    hostOption: null,
  }),
  'migrations.concurrent': row({
    schema: integerInRange({ min: 1, max: 64 }),
    default: 4,
    help: "The limit on a host's concurrent migrations, incoming plus outgoing. Further ones are queued.",
    hostOption: 'maxConcurrentMigrations',
  }),
  'migrations.resumeGraceMs': row({
    schema: durationMs({ min: 0, max: RESUME_GRACE_MS_MAX }),
    floor: { value: 1_000, allowsZero: true },
    default: 300_000,
    help: 'How long a migration waits for a broken link while its VM runs; 0 fails at once.',
    hostOption: 'resumeGraceMs',
  }),
  'migrations.throttlePercentMax': row({
    schema: integerInRange({ min: 0, max: 99 }),
    default: 99,
    help: 'How much CPU time, in percent, a migration may take from a VM that would not converge otherwise; 0 never throttles.',
    hostOption: 'throttlePercentMax',
  }),
  'migrations.allowPostcopy': row({
    schema: flag,
    default: false,
    help: 'Whether a migration may use post-copy as a last resort. Losing either host during post-copy loses the VM.',
    hostOption: 'allowPostcopy',
  }),
  'migrations.maxBandwidth': row({
    schema: bandwidth,
    floor: { value: 64 * 1024, allowsZero: true },
    default: 0,
    help: 'The limit for a migration that has none of its own, in bytes per second or as 100MiB/s; 0 is unlimited.',
    hostOption: 'migrationBandwidth',
  }),
  'migrations.network': row({
    schema: subnetOrOff,
    default: 'off',
    help: 'The subnet that carries memory and disks, such as 10.1.0.0/24; each host uses its address in it. A host whose own file says off migrates over the ordinary addresses.',
    hostOption: 'migrationNetwork',
  }),
  'libvirt.adopt': row({
    schema: flag,
    default: false,
    help: "Whether every host adopts libvirt's domains as they appear, except transient ones and those that were released.",
    hostOption: null,
  }),
  'storage.shared': row({
    schema: directoryList,
    default: '',
    help: "The directories that every host sees, with commas between them, in place of --shared-disk. It widens no host's allow list.",
    hostOption: null,
  }),
};

export type SettingKey = keyof typeof SETTINGS;
export type SettingValues = { readonly [K in SettingKey]: (typeof SETTINGS)[K]['default'] };

export const SETTING_KEYS = Object.keys(SETTINGS) as readonly SettingKey[];

export const DEFAULT_SETTINGS = Object.fromEntries(
  SETTING_KEYS.map((key) => [key, SETTINGS[key].default]),
) as SettingValues;

/**
 * An election takes up to two timeouts, and VMs are parked little more than half a lease after the
 * leader has died. So with this lease one election pauses no VM, and two in a row kill none.
 */
export function shortestLeaseMs(electionMs: number): number {
  return 5 * electionMs;
}

/** Says why a valid value cannot be meant, or null. */
export function implausibilityOf(key: SettingKey, value: SettingValue): string | null {
  const { floor } = SETTINGS[key];
  if (floor === undefined || Number(value) >= floor.value) return null;
  if (value === 0 && floor.allowsZero) return null;
  return `${key} is only ${formatSetting(key, value)}, but should be at least ${formatSetting(key, floor.value)}`;
}

export function splitDirectories(text: string): readonly string[] {
  return text.split(',').flatMap((each) => each.trim() || []);
}

export function sharedDirectoriesOf(settings: SettingValues): readonly string[] {
  return splitDirectories(settings['storage.shared']);
}

export function isSettingKey(key: string): key is SettingKey {
  return Object.hasOwn(SETTINGS, key);
}

/** The values that `read` has, by key. An invalid one counts as absent. */
export function validSettings(read: (key: SettingKey) => unknown): Partial<SettingValues> {
  return Object.fromEntries(
    SETTING_KEYS.flatMap((key) => {
      const value = read(key);
      const parsed = value === undefined ? null : SETTINGS[key].schema.safeParse(value);
      return parsed?.success ? [[key, parsed.data]] : [];
    }),
  );
}
