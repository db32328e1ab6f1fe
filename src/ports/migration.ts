/** The options of a migration, and the result of its dry run. */
import type { DiskCopyOptions, DiskDescription, MemoryPath } from './hypervisor.ts';
import type { TransferProfile } from './transfer-profile.ts';
import type { DiskSpace } from './warnings.ts';

/**
 * The options of a migration. The same type is used from the command line down to the source's
 * state machine.
 */
export interface MigrateOptions extends DiskCopyOptions {
  readonly to: string;
  /** The longest that the VM may be paused for the switchover. Default 300. */
  readonly maxDowntimeMs?: number;
  /**
   * How far the downtime limit may be raised when nothing else makes the migration converge. The
   * default is `maxDowntimeMs`, so the limit is never raised.
   */
  readonly maxDowntimeCeilingMs?: number;
  /**
   * The maximum percentage of CPU time to take from a VM that would not converge otherwise, 0 to 99.
   * More than 95 is taken for at most a minute.
   * Default: the setting `migrations.throttlePercentMax`, which is 99 unless changed.
   */
  readonly throttlePercentMax?: number;
  /**
   * Allows post-copy as the last resort for a QEMU migration that does not converge: the VM runs at
   * its destination before its memory has arrived. **Losing either host then loses the VM.** Memory
   * is then not compared. QEMU's migration stream is sent unencoded from the first round on.
   * Default: the node's setting.
   */
  readonly allowPostcopy?: boolean;
  /**
   * The link's bandwidth limit while this migration runs, in bytes per second. Default: the node's
   * setting.
   */
  readonly maxBandwidth?: number;
  /**
   * When source and destination memory are compared: `after` the VM resumes (the default), or with
   * `strict` before it resumes, which adds downtime.
   */
  readonly verify?: 'after' | 'strict' | 'off';
  /**
   * Whether the VM arrives with shared RAM, so that its next migration can take the direct path.
   * With true, the migration fails if it cannot. By default a libvirt domain gets it only if
   * that costs it no huge pages. With false it has the RAM that its definition asks for.
   */
  readonly sharedRam?: boolean;
  /**
   * Migrates even to a host that the VM's `requires`, `near` or `ties` exclude. Without it, such a
   * migration fails with `ERR_DWCP_PLACEMENT`.
   */
  readonly ignoreRules?: boolean;
  /** How pages are encoded and sent. Default `v3`; `v1` is a simple baseline for benchmarks. */
  readonly profile?: TransferProfile;
  /**
   * Copies the VM and then keeps the copy current, but switches over only after `cutover` is called.
   * Needs the direct path (shared RAM), and so excludes post-copy.
   */
  readonly hold?: boolean;
  /**
   * Holds the migration, and cuts over at this time, or as soon afterwards as possible. In
   * milliseconds since 1970, by the source's clock.
   */
  readonly cutoverAt?: number;
  /** The pause between the rounds of a held migration. Default 500. */
  readonly holdIntervalMs?: number;
}

export const DEFAULT_HOLD_INTERVAL_MS = 500;

/**
 * The result of a successful dry run. A migration that would be refused yields an error instead.
 */
export interface MoveCheck {
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  /**
   * How the memory would be sent. `memoryReason` says why it would not be `direct`, in which dwcp
   * copies the shared RAM itself.
   */
  readonly memory: MemoryPath['dataPath'];
  readonly memoryReason: string | null;
  /** The VM is stopped, so no memory would be sent. */
  readonly isStopped?: boolean;
  /** The disks that would be copied. */
  readonly disks: readonly DiskDescription[];
  /** Absent if no disk would be copied. */
  readonly diskSpace?: DiskSpace | undefined;
  /**
   * Memory plus the used part of the disks. Zero pages and compression reduce what is actually
   * sent.
   */
  readonly totalBytes: number;
  /**
   * One of the hosts is at its limit of concurrent migrations, so this migration would be queued.
   */
  readonly wouldWait: boolean;
  /**
   * The expected transfer rate: the link's measured rate, capped by any bandwidth limits. Null if
   * the link has neither a measurement nor a limit.
   */
  readonly bytesPerSec: number | null;
  /** Null when the hypervisor cannot measure the dirty rate. */
  readonly dirtyBytesPerSec: number | null;
  /** The estimated time of all rounds. Null without `bytesPerSec`, or when the rounds would not converge. */
  readonly totalMs: number | null;
  /** What the VM has now, and would not have in the same way at the destination; and a downtime that must exceed its limit. */
  readonly warnings: readonly string[];
  /** Facts about the VM at its destination, such as whether it would get shared RAM. */
  readonly notes?: readonly string[];
}
