/** A VM that an agent manages, and its capabilities. */

import type { Completion, DwcpError } from '../../util/errors.ts';
import type {
  DiskDescription,
  GuestDescription,
  GuestNeeds,
  MigrationRequestOptions,
} from '../guest-description.ts';
import type { MigratedKind } from '../guest-kinds.ts';
import type { OpenImage } from '../ownership/history.ts';
import type { StorageHandover } from '../storage-handover.ts';
import type { VmFault } from '../vm-problems.ts';
import type { Launch } from '../vmm/launch-data.ts';
import type { PostcopyGuest } from '../vmm/stream.ts';
import type { OutgoingMigration, OutgoingOptions } from './outgoing.ts';

export interface Guest {
  readonly reference: GuestReference;
  readonly description: GuestDescription;
  /** The size that a simulated VM stands for. Its `description` has the memory that migrates. */
  readonly declaredBytes?: number | undefined;
  readonly parking: GuestParking;
  readonly vmm?: VmmGuest;
  readonly handover?: StorageHandover;
  readonly details?: GuestDetails;
  readonly postcopy?: PostcopyGuest;
  readonly saver?: MemorySaver;
  readonly stopped?: StoppedGuest;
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

/** Keeps a VM's memory while its host cannot renew its lease, and lets another host start the VM. */
export interface GuestParking {
  /** True from `park` until `unpark` has ended. Nothing else resumes or thaws the VM meanwhile. */
  readonly isLatched: boolean;
  /** Also true for a VM that an earlier agent parked, until `unfreeze` or `unpark`. */
  readonly isParked: boolean;
  /** False while a parked VM may still run, because its pause has not ended or has failed. */
  readonly hasPaused: boolean;
  /** It is parked because it was restored from the memory of a parked VM. `unfreeze` continues it. */
  readonly isRestored?: boolean;
  /**
   * Pauses the VM, flushes and releases its storage, and freezes it. After a success the process
   * writes nothing more, even when it is killed. Idempotent. Fails for a process that is frozen
   * for no reason that the driver knows, unless an earlier agent has recorded its switchover.
   */
  park(done: Completion<void>, isSwitchoverRecorded?: boolean): void;
  /** Leaves the VM as it would be without `park`. This host must own the VM. Idempotent. */
  unpark(done: Completion<void>): void;
}

/** A real VM, which QEMU runs. The built-in test VM is only a process with memory. */
export interface VmmGuest {
  /** How a migration would send the RAM. Null until known. */
  readonly memory: MemoryPath | null;
  /** Where its consoles listen, as URLs, as of the last `state`. */
  readonly consoles: readonly string[];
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
  /**
   * Resumes a VM that sleeps, or that its operator, an I/O error or its watchdog paused. Fails for
   * any other pause. The log must have confirmed this host as owner.
   */
  unpause(done: Completion<void>): void;
  /** Asks QEMU whether it has paused the VM for a fault. A QEMU that hangs may never answer. */
  fault(done: Completion<VmFault | null>): void;
  /** Wakes a sleeping guest, and presses its power button. It may react slowly or not at all. */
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
  /** What the VM requires of a host. */
  readonly needs: GuestNeeds;
}

/** The part of a guest that tells a migration about its disks. */
export type DescribableGuest = Pick<VmmGuest, 'describe' | 'images'>;

/** A stopped VM, which is managed only during its migration. It is never polled, shown or run. */
export interface StoppedGuest extends DescribableGuest {
  readonly loggedImages: readonly OpenImage[];
  /** Makes the VM ready to start here. The log must have confirmed this host as owner. Idempotent. */
  settle(done: Completion<void>): void;
  /** Deletes the source's definition and snapshots. The destination must have settled the VM. */
  retire(done: Completion<void>): void;
}

export interface MemorySaver {
  /** Writes the VM's memory to a file from which its next start here continues, and ends the process. */
  save(done: Completion<void>): void;
  /**
   * The same for a parked VM, without a write to its storage. Unless it fails because the VM is not
   * fully parked, the VM never runs again in this process, which ends whatever the outcome.
   */
  saveParked(options: ParkedSaveOptions, done: Completion<void>): void;
}

/** Epochs repeat in another cluster, and after a forced recovery, which changes the identity. */
export interface VmRun {
  readonly cluster: string;
  readonly epoch: number;
}

export interface ParkedSaveOptions {
  readonly run: VmRun;
  /** Takes the VM off the list of the guard, which would kill it when it thaws. */
  readonly leaveGuard: (done: Completion<void>) => void;
}

/**
 * Identifies a VM's process, so that a restarted agent can find it. Plain JSON, kept in the data
 * directory.
 */
export interface GuestReference {
  readonly kind: MigratedKind;
  readonly name: string;
  /** The process id. Pids are reused, so `startTicks` is also needed to identify the process. */
  readonly pid: number;
  /** When the process started, in clock ticks since boot: field 22 of `/proc/PID/stat`. */
  readonly startTicks: number;
  /** The VM's control socket: QMP for QEMU, or that of the built-in test guest. */
  readonly socketPath: string;
}

export type GuestState = 'running' | 'paused' | 'fenced';

/**
 * The data path for a VM's memory. On the `direct` path dwcp's engine reads and writes the shared
 * RAM itself. On the `stream` path the hypervisor's migration stream carries the RAM, and `reason`
 * says why.
 */
export type MemoryPath =
  | { readonly dataPath: 'direct'; readonly reason: null }
  | { readonly dataPath: 'stream'; readonly reason: string };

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
