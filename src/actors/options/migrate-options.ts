/**
 * The options of a migration, one row each, in the order of `dwcp migrate --help`. A row's key is
 * the option's name in the API and in `AdminMigrateRequest`. Every command loads this table, so a
 * row is handed the schemas instead of importing zod.
 */
import type { z } from 'zod';
import { DISK_POLICIES } from '../../ports/guest-description.ts';
import { DEFAULT_HOLD_INTERVAL_MS, type MigrateOptions } from '../../ports/migration.ts';
import { TRANSFER_PROFILES } from '../../ports/transfer-profile.ts';
import type * as schemas from '../../util/input/schemas.ts';

export interface OptionRow<T> {
  /** Its placeholder, such as `<ms>`, says how the command line reads the value. */
  readonly flag: string;
  readonly help: string;
  /** Adds the flag's `--no-` form, which sets the option to false. */
  readonly negatedHelp?: string;
  /** The values that the help lists and the shell completes. */
  readonly choices?: readonly string[];
  readonly schema: (is: typeof schemas) => z.ZodType<T>;
}

export const DOWNTIME_MS_MAX = 3_600_000;
/** The latest time that a `Date` can hold. */
const DATE_MS_MAX = 8.64e15;
const VERIFY_CHOICES = ['after', 'strict', 'off'] as const;

export const MIGRATE_OPTIONS: {
  readonly [K in keyof Required<MigrateOptions>]: OptionRow<Required<MigrateOptions>[K]>;
} = {
  to: {
    flag: '--to <node>',
    help: 'the destination host',
    schema: (is) => is.nodeId,
  },
  ignoreRules: {
    flag: '--ignore-rules',
    help: 'migrate even if the rules from "dwcp vm set" exclude the destination',
    schema: (is) => is.flag,
  },
  hold: {
    flag: '--hold',
    help: 'copy the VM and return; the copy is kept current until "dwcp cutover"',
    schema: (is) => is.flag,
  },
  cutoverAt: {
    flag: '--cutover-at <time>',
    help: 'hold until then: 02:00, 45min, a date; waits unless --hold is given',
    schema: (is) => is.integerInRange({ min: 1, max: DATE_MS_MAX }),
  },
  holdIntervalMs: {
    flag: '--hold-interval <ms>',
    help: `pause between the rounds of a held migration (default: ${DEFAULT_HOLD_INTERVAL_MS})`,
    schema: (is) => is.integerInRange({ min: 10, max: 600_000 }),
  },
  maxDowntimeMs: {
    flag: '--max-downtime <ms>',
    help: 'downtime limit in milliseconds (default: 300)',
    schema: (is) => is.integerInRange({ min: 0, max: DOWNTIME_MS_MAX }),
  },
  maxDowntimeCeilingMs: {
    flag: '--max-downtime-ceiling <ms>',
    help: 'raise the downtime limit up to this if the migration does not converge',
    schema: (is) => is.integerInRange({ min: 0, max: DOWNTIME_MS_MAX }),
  },
  throttlePercentMax: {
    flag: '--throttle <percent>',
    help: 'slow the VM by up to this much if it would not converge otherwise; 0 never does (default: 99)',
    schema: (is) => is.integerInRange({ min: 0, max: 99 }),
  },
  allowPostcopy: {
    flag: '--allow-postcopy',
    help: 'QEMU: as a last resort, switch over before all memory is copied; losing either host then loses the VM',
    schema: (is) => is.flag,
  },
  maxBandwidth: {
    flag: '--max-bandwidth <rate>',
    help: 'such as 100MiB/s; "dwcp limit" changes it while it runs',
    schema: (is) => is.bandwidth,
  },
  verify: {
    flag: '--verify <mode>',
    help: 'compare memory after the switchover (after, the default), during the downtime (strict), or never (off)',
    choices: VERIFY_CHOICES,
    schema: (is) => is.keyword(VERIFY_CHOICES),
  },
  sharedRam: {
    flag: '--shared-ram',
    help: 'arrive with shared RAM, so that the next migration is direct, or fail',
    negatedHelp: 'libvirt: arrive without the shared RAM that a migration gave or would give',
    schema: (is) => is.flag,
  },
  profile: {
    flag: '--profile <name>',
    help: 'v1 is a benchmark baseline: one stream, whole pages, zstd level 3',
    choices: TRANSFER_PROFILES,
    schema: (is) => is.keyword(TRANSFER_PROFILES),
  },
  disks: {
    flag: '--disks <policy>',
    help: 'for writable disks not declared shared: copy copies all; auto copies, and shared refuses, those not proven shared (default: shared, auto for a stopped VM, and the setting drain.disks when a host is drained)',
    choices: DISK_POLICIES,
    schema: (is) => is.keyword(DISK_POLICIES),
  },
  diskChoices: {
    flag: '--disk <name=choice>',
    help: 'for one disk: copy, shared, or its path at the destination; may be repeated',
    schema: (is) => is.diskChoices,
  },
  overwriteDisks: {
    flag: '--overwrite',
    help: 'allow overwriting the destination paths given with --disk',
    schema: (is) => is.flag,
  },
};
