/**
 * The interface to a hypervisor: running VMs, and the source and destination of a migration. Every
 * kind of VM migrates by the calls below (`*` means repeated), and decides itself how to find dirty
 * pages and transfer its state. Optional members may be left out. `ports/vmm/` has QEMU's extras.
 *
 *   source       preflight -> openOutgoing -> round* -> stopAndCopy -> freezeForSwitchover
 *                -> (the freeze is recorded, and the destination told) -> digests -> destroySource
 *   destination  prepareIncoming -> loaded -> (the log commits the new owner) -> resume
 *
 * A failed migration ends with `abort` at the source and `discard` at the destination. If an agent
 * crashes during pre-copy, both VM processes and the received pages survive. The hosts continue:
 *
 *   source       openOutgoing -> compareReceived* -> round* ...
 *   destination  adopt or suspend -> prepareIncoming -> hashReceived* ...
 */

import type { Completion, DwcpError } from '../util/errors.ts';
import type {
  DiskDescription,
  GuestDescription,
  GuestNeeds,
  MigrationRequestOptions,
} from './guest-description.ts';
import type { GuestKind, ProcessKind } from './guest-kinds.ts';
import type { DigestKey, Digests } from './memory.ts';
import type { OpenImage } from './ownership/history.ts';
import type { StorageHandover } from './storage-handover.ts';
import type { TransferProfile } from './transfer-profile.ts';
import type {
  BulkLink,
  PageClasses,
  SharedDiskReadCounters,
  TransferIdentity,
} from './transport.ts';
import type { IncomingEndpoint } from './vmm/endpoint.ts';
import type { QemuSettings } from './vmm/host.ts';
import type { Launch } from './vmm/launch-data.ts';
import type { OnProgress } from './vmm/progress.ts';
import type {
  PostcopyGuest,
  PostcopySource,
  ReturnPathSource,
  StreamDestinationOptions,
  StreamedMemory,
  StreamSourceOptions,
} from './vmm/stream.ts';
import type { MigrationWarnings } from './warnings.ts';

export interface Hypervisor {
  readonly kind: GuestKind;
  /**
   * Takes over a running or frozen VM that an earlier agent process left. Null means that the
   * kernel knows its process to be gone. After any error, the process may be alive.
   */
  adopt(reference: GuestReference, done: Completion<Guest | null>): void;
  /** Kills a process that `adopt` cannot take over. Done when it has exited. */
  kill(reference: GuestReference, done: Completion<void>): void;
  /**
   * Creates the destination VM for one migration attempt. Fails with a preflight error when this
   * host cannot accept the VM.
   */
  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void;
  /** A dry run of `prepareIncoming`, which leaves nothing behind. */
  checkIncoming(
    description: GuestDescription,
    done: Completion<MigrationWarnings | null>,
    mayPostcopy?: boolean,
  ): void;
  /**
   * Marks the process as a managed VM, so that it is never killed as an orphan, even if its record
   * is lost. Never throws.
   */
  markManaged(reference: GuestReference): void;
  /**
   * Whether a process that has exited may have been migrated by another program, so that its VM
   * runs on outside the cluster. Never throws.
   */
  mayHaveMigratedAway(reference: GuestReference): boolean;
  /** Kills the processes of unfinished starts and migrations, except those in `keep`. */
  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void;
}

export type * from './guest-description.ts';
export type { GuestKind, IncomingEndpoint, ProcessKind };

/**
 * Identifies a VM's process, so that a restarted agent can find it. Plain JSON, kept in the data
 * directory.
 */
export interface GuestReference {
  readonly kind: GuestKind;
  readonly name: string;
  /** The process id. Pids are reused, so `startTicks` is also needed to identify the process. */
  readonly pid: number;
  /** When the process started, in clock ticks since boot: field 22 of `/proc/PID/stat`. */
  readonly startTicks: number;
  /** The VM's control socket: QMP for QEMU, or that of the built-in test guest. */
  readonly socketPath: string;
}

export interface Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  readonly vmm?: VmmGuest;
  readonly handover?: StorageHandover;
  readonly details?: GuestDetails;
  readonly postcopy?: PostcopyGuest;
  readonly saver?: MemorySaver;
  /** Called once when the process is gone. */
  onExit(listener: (error: DwcpError | null) => void): void;
  state(done: Completion<GuestState>): void;
  /** The statistics that the guest's workload reports, or null if it reports none. */
  workload(done: Completion<WorkloadReport | null>): void;
  /** Fails if the VM cannot be migrated. Runs before the destination is contacted. */
  preflight(options: PreflightOptions, done: Completion<void>): void;
  /**
   * Resumes a frozen VM. Call it only once the log confirms this host as owner, never on a timeout.
   * A VM that its operator paused, or that shut itself down, is not resumed.
   */
  unfreeze(done: Completion<void>): void;
  openOutgoing(options: OutgoingOptions, done: Completion<OutgoingMigration>): void;
  /** Pauses the VM as its operator would. */
  pause(done: Completion<void>): void;
  /** Completes when the process has exited. */
  kill(done: Completion<void>): void;
  /** Drops the agent's handles. The guest's process is not touched. */
  detach(): void;
}

/** A real VM, which QEMU runs. The built-in test VM is only a process with memory. */
export interface VmmGuest {
  /** How a migration would send the RAM. Null until known. */
  readonly memory: MemoryPath | null;
  /** Nothing has happened to the VM since the last `state`. */
  readonly isUnchanged: boolean;
  /** The VM's current description, with the disks to copy. */
  describe(options: MigrationRequestOptions, done: Completion<GuestDescription>): void;
  /** The writable disk images that the VM has open now. */
  images(done: Completion<readonly OpenImage[]>): void;
  /** Records that the disk copies of a committed migration are in use. `unfreeze` tries again. */
  tryMarkCopiesCurrent(done: () => void): void;
  /** Briefly measures the dirty rate in bytes per second. */
  dirtyRate(done: Completion<number>): void;
  /** An estimate of the dirty page scan with which the downtime begins on the direct path. */
  lastScanMs(): number;
  /** Takes over a VM that was received before an agent restart, and leaves it paused. */
  arrivePaused(done: Completion<Guest>): void;
  /** Resumes a VM that its operator paused. The log must have confirmed this host as owner. */
  unpause(done: Completion<void>): void;
  /** Presses the VM's power button. The guest may react slowly or not at all. */
  powerOff(done: Completion<void>): void;
  /** After the exit. Null if that cannot be told. */
  hasCrashed(done: Completion<boolean | null>): void;
  /** Permanently stops managing the VM, so no later agent kills it. */
  release(done: Completion<void>): void;
}

/** What a driver has found out about a VM, as of the last `state`. */
export interface GuestDetails {
  /** The size of the host's pages behind the RAM. Null if unknown. */
  readonly hostPageBytes: number | null;
  /** Where its consoles listen, as URLs. */
  readonly consoles: readonly string[];
  /** What the VM requires of a host. */
  readonly needs: GuestNeeds;
}

export interface MemorySaver {
  /** Writes the VM's memory to a file from which its next start here continues, and ends the process. */
  save(done: Completion<void>): void;
}

/** The host's settings for opening a guest. */
export interface GuestHostSettings extends QemuSettings {
  readonly dataDir: string;
  readonly onProgress?: OnProgress | undefined;
}

/** A QEMU to start with `args`, or one that runs. */
export type QemuToManage = { readonly sharedDisks: readonly string[] } & (
  | { readonly args: readonly string[] }
  | { readonly pid: number | null }
);

/** Describes a VM to start or adopt. Created by `memoryGuest(...)` or `qemuGuest(...)`. */
export interface GuestHandle {
  readonly kind: ProcessKind;
  readonly name: string;
  /** Throws a `DwcpError` for invalid options. Runs before the guest is registered or started. */
  readonly check?: () => void;
  readonly open: (host: GuestHostSettings) => Promise<Guest>;
  /** Lets the node search for other writers of the VM's disks before `open`. */
  readonly describeQemu?: () => Promise<QemuToManage>;
  /** True if `open` takes over a running process. By default, `open` starts a new process. */
  readonly adoptsProcess?: boolean;
  /**
   * Applies this handle's declarations (such as shared disks) to an already managed VM of the same
   * name. Returns false when `pid` is a different process.
   */
  readonly declareAgain?: (host: {
    readonly dataDir: string;
    readonly pid: number;
  }) => Promise<boolean>;
}

export type GuestState = 'running' | 'paused' | 'fenced';

/** Figures that the guest keeps in its own memory, so that they survive every migration. */
export interface WorkloadReport {
  readonly operations: number;
  /** Longest time between two operations since the last reset, as the guest's clock saw it. */
  readonly longestGapMs: number;
  /**
   * The workload's consistency check passed: its account balances have the right sum, and no
   * operation was lost or repeated.
   */
  readonly invariantHeld: boolean;
  /** The achieved dirty rate: distinct pages written per second, times the page size. */
  readonly dirtyBytesPerSec: number;
  readonly askedDirtyBytesPerSec: number;
}

export interface PreflightOptions<L extends Launch = Launch> {
  /** Whether the two hosts compare memory `after` the VM resumes, before (`strict`), or never. */
  readonly verify: 'after' | 'strict' | 'off';
  /** The disks that are copied with the VM, and so need not be on shared storage. */
  readonly disks?: readonly DiskDescription[];
  /** The launch data that the destination will get. */
  readonly launch: L;
  /** Post-copy may be used, so memory goes in the hypervisor's own stream. Default false. */
  readonly allowPostcopy?: boolean;
  /**
   * The check is repeated for the cutover of a held migration, whose transfer is open. It then also
   * fails if the VM no longer matches `launch`.
   */
  readonly isRepeat?: boolean;
}

export interface OutgoingOptions<L extends Launch = Launch>
  extends TransferIdentity,
    StreamSourceOptions {
  readonly link: BulkLink;
  readonly migrationId: string;
  readonly digestKey: DigestKey;
  /** The parameters that the destination's `prepareIncoming` returned for this migration. */
  readonly endpoint: IncomingEndpoint;
  /** What the destination VM was built from. The source VM must still match it at switchover. */
  readonly launch: L;
  /** The memory size announced to the destination, if it may differ from the VM's description. */
  readonly memoryBytes?: number;
  /** The disks announced to the destination. Absent means none. */
  readonly disks?: readonly DiskDescription[];
  readonly maxDowntimeMs: number;
  /** How far the limit may be raised if the migration does not converge; default not at all. */
  readonly maxDowntimeCeilingMs?: number;
  readonly profile: TransferProfile;
  /** The hosts will compare the VM's memory; default false. */
  readonly verifies?: boolean;
  /** The VM may be throttled so that the migration converges; default false. */
  readonly mayThrottle?: boolean;
  readonly onFailure: (error: DwcpError) => void;
}

/**
 * The data path for a VM's memory. On the `direct` path dwcp's engine reads and writes the shared
 * RAM itself. On the `stream` path the hypervisor's migration stream carries the RAM, and `reason`
 * says why.
 */
export type MemoryPath =
  | { readonly dataPath: 'direct'; readonly reason: null }
  | { readonly dataPath: 'stream'; readonly reason: string };

export interface OutgoingMigration {
  readonly pages?: SentPages | undefined;
  readonly stream?: StreamedMemory | undefined;
  readonly returnPath?: ReturnPathSource | undefined;
  readonly postcopy?: PostcopySource;
  /** The first round sends all pages, and later rounds the dirtied pages. Completes when all are acknowledged. */
  round(done: Completion<RoundReport>): void;
  /**
   * Takes 1 to 99 percent of the VM's CPU time away, until the VM is paused or the migration ends.
   * Fails with `ERR_DWCP_UNSUPPORTED` if this VM cannot or must not be throttled.
   */
  throttle(percent: number, done: Completion<void>): void;
  /** Returns the current counters. Cheap, and safe to call at any time. */
  progress(): TransferProgress & SharedDiskReadCounters;
  /**
   * Pauses the VM, confirms that nothing writes to its memory any more, and sends the remaining
   * dirty pages. For the built-in test VM it completes when all pages are acknowledged. For QEMU it
   * completes when they are handed to the destination, whose `loaded` call confirms their arrival.
   */
  stopAndCopy(done: Completion<RoundReport>): void;
  /**
   * Freezes the VM for switchover, and completes when all its threads are stopped. Only `unfreeze`
   * or `abort` can then resume it.
   */
  freezeForSwitchover(done: Completion<void>): void;
  /**
   * Computes digests from the frozen memory itself, never from send buffers. A page that the guest
   * has discarded gets a digest of all ones. The answer for a disk may end early, after one page
   * at least.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void;
  /**
   * Ends the migration and resumes the VM here. Allowed until the destination is told that the VM
   * is frozen, or once the log has the abort. A pending `stopAndCopy` fails. Idempotent.
   */
  abort(done: Completion<void>): void;
  /** Kills the source VM after the commit. Idempotent. */
  destroySource(done: Completion<void>): void;
  /** Called when the node stops: closes the agent's handles, and leaves the VM as a crash would. */
  detach(): void;
}

/** dwcp itself chooses the pages to send. `digests` may then also be called while the VM runs. */
export interface SentPages {
  /** A random key with which the destination hashes the pages that it has already received. */
  readonly pageHashKey: Uint8Array;
  /**
   * Compares the hashes of the destination's pages (`PAGE_HASH_BYTES` each) before the first round,
   * which then skips the equal pages. Completes with their count.
   */
  compareReceived(firstPage: number, hashes: Uint8Array, done: Completion<number>): void;
  /** Makes the next round send these pages, dirty or not. */
  resend(firstPage: number, pageCount: number): void;
}

export interface RoundReport {
  readonly sentPages: number;
  /** The bytes that are dirty now, or the hypervisor's own estimate. */
  readonly remainingBytes: number;
  readonly elapsedUs: number;
  /** How long dwcp's own dirty page scan takes, which `elapsedUs` leaves out. The pause has one. */
  readonly scanUs?: number;
  /** The hypervisor itself paused the VM at the end of this round (QEMU's own switchover). */
  readonly stopped: boolean;
  /**
   * Set in the last round if the VM was already paused or shut down, so that the destination must
   * not resume it.
   */
  readonly staysPaused?: boolean;
  /** In the last round: the VM still ran for at least this long after `stopAndCopy`. Default 0. */
  readonly pauseDelayUs?: number;
  /** Set in the last round if the hypervisor's dirty tracking is faulty, and no rescan made up for it. */
  readonly mayMissWrites?: boolean;
}

/** A migration's byte counters. `rawBytes` counts before encoding, and `wireBytes` after it. */
export interface TransferProgress extends PageClasses {
  readonly rawBytes: number;
  readonly wireBytes: number;
  readonly ackedBytes: number;
  readonly remainingBytes: number;
  readonly dirtyBytesPerSec: number;
  /** For each copied disk: the image at the destination, and the disk's share of `wireBytes`. */
  readonly disks?: readonly { readonly file: string; readonly wireBytes: number }[];
}

export interface IncomingOptions<L extends Launch = Launch>
  extends TransferIdentity,
    StreamDestinationOptions {
  readonly link: BulkLink;
  readonly migrationId: string;
  readonly digestKey: DigestKey;
  readonly description: GuestDescription<L>;
  /** When the hosts compare memory. If absent, they cannot compare it after the VM has resumed. */
  readonly verify?: 'after' | 'strict' | 'off';
  readonly onFailure: (error: DwcpError) => void;
  /**
   * Allows `prepareIncoming` to complete while the process is still starting, which its endpoint
   * then says with `isStarting`. Either this or `onFailure` follows, unless the migration ends.
   */
  readonly onStarted?: (reference: GuestReference) => void;
  readonly onProgress?: OnProgress;
  /**
   * Called when the destination process died and a new one replaced it, which receives all pages
   * again.
   */
  readonly onReplaced?: (reference: GuestReference, reason: string) => void;
  /** The VM of an earlier attempt, whose pages this one takes over. A QEMU is then replaced. */
  readonly former?: Guest;
}

export interface IncomingGuest {
  readonly endpoint: IncomingEndpoint;
  /** The current process. See {@link IncomingOptions.onStarted} and {@link IncomingOptions.onReplaced}. */
  readonly reference: GuestReference;
  readonly vmm?: VmmIncoming;
  readonly pages?: ReceivedPages | undefined;
  /**
   * Called once the source reports that everything is sent. Completes when the guest could run, and fails if
   * its RAM no longer holds what was received. In post-copy `resume` comes first, and this call completes when all memory has arrived.
   */
  loaded(done: Completion<void>): void;
  /**
   * Digests of the pages as they arrived. What the hypervisor itself writes to memory while
   * it loads the devices does not count. The answer for a disk may end early. Before `loaded`, a
   * source that can `resend` has all of the RAM read this way, starting at page 0.
   */
  digests(firstPage: number, pageCount: number, done: Completion<Digests>): void;
  /** Resumes the VM. Call it only after the migration's commit entry has been applied. */
  resume(done: Completion<Guest>): void;
  /** Called when the node stops: closes the agent's handles, and leaves the VM's process alone. */
  detach(): void;
  /** Kills the incoming guest. Idempotent. */
  discard(done: Completion<void>): void;
}

/** The destination is a QEMU, which needs more of its host than memory. */
export interface VmmIncoming {
  /** What this host has to tell the operator so far. */
  readonly warnings: MigrationWarnings | null;
  /** Repeats the admission check for a cutover. */
  recheckAdmission(done: Completion<void>): void;
  /** Replaces `resume` for a VM that was paused at its source. */
  arrivePaused(done: Completion<Guest>): void;
}

/** An interrupted migration can continue with the pages that have arrived. */
export interface ReceivedPages {
  /**
   * True if the next attempt can take over the memory received so far, also after an agent restart.
   * The source then asks for the hashes of those pages.
   */
  readonly keepsPages: boolean;
  /** Hashes the memory with `key`, `PAGE_HASH_BYTES` per page. No page may be written meanwhile. */
  hashReceived(
    firstPage: number,
    pageCount: number,
    key: Uint8Array,
    done: Completion<Uint8Array>,
  ): void;
  /** Stops receiving, and completes with the next attempt's {@link IncomingOptions.former}. */
  suspend(done: Completion<Guest>): void;
}
