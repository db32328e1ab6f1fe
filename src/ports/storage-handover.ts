/**
 * Hands a VM's shared storage from a migration's source to its destination. Hosts that share a
 * volume share neither its caches nor its locks.
 *
 *   source       prepare -> writeBack* -> (pause) -> flush -> (freeze) -> release
 *   destination  (commit, resume) -> acquireLocks
 *
 * Nothing leaves the source before the commit, so an abort has nothing to take back.
 */
import type { Completion } from '../util/errors.ts';
import type { Launch } from './vmm/launch-data.ts';
import type { WriteWatch } from './write-watch.ts';

export interface StorageHandoverParameters {
  /** Names the disks that are copied, and so are not handed over. */
  readonly launch: Launch;
  readonly allowPostcopy?: boolean;
}

/** The steps that a VM's storage needs. Most VMs need none, and none then adds to their downtime. */
export interface StorageHandoverSteps {
  readonly flushes: boolean;
  readonly releases: boolean;
  /** Only the guest's next write can acquire a lock, so the source must wait a while for that. */
  readonly lingers: boolean;
  /** For this long, the storage would delay the handover by waiting for a killed process. */
  readonly slowForUs: number;
}

export interface StorageHandover {
  readonly writes: WriteWatch;
  /** As of the last `prepare`. */
  readonly steps: StorageHandoverSteps;
  /** Why the guest's disks may stall in the migration that was checked or prepared last. */
  readonly warnings: readonly string[];
  /** False if `acquireLocks` has nothing to do. */
  readonly mustAcquireLocks: boolean;
  /** Fails if the storage cannot be handed over without losing writes. Changes nothing. */
  check(parameters: StorageHandoverParameters, done: Completion<void>): void;
  /** Checks again, and does the slow work while the VM still runs. */
  prepare(parameters: StorageHandoverParameters, done: Completion<void>): void;
  /** Gives up the image locks that a paused QEMU took back when its stream broke. Needs QEMU 10. */
  unlockImages(): void;
  /** Starts writing cached data out, to shorten `flush`, which reports any error. */
  writeBack(): void;
  /** Completes when every write so far has reached the storage. */
  flush(done: Completion<void>): void;
  /** Lets the frozen VM give up its locks on request, until it is thawed or killed. */
  release(): void;
  /** Completes when the VM, which this host must own, can write. After an error it may stall. */
  acquireLocks(done: Completion<void>): void;
  /** A migration has ended, so the VM's process on the other host is being killed. */
  onMigrationEnded(): void;
}

/** What a handover needs from the kernel that runs a QEMU. */
export interface HandoverStorageControl {
  readonly tpm: TpmControl;
  readonly parkingRecord: ParkingRecord;
  /** Resolves one of QEMU's file names. */
  resolve(file: string): string;
  /** Writes the host's page cache of these open files to their storage. */
  flush(files: readonly string[], done: Completion<void>): void;
  /** For a frozen process. Flushes its files, releases its TPM's state, and fails if a write lock is left. */
  confirmReleased(done: Completion<void>): void;
  /** Fails if the storage of one of the process's images hangs. */
  requireAnswers(done: Completion<void>): void;
  hasCephClient(): boolean;
  /** How long after a migration Ceph may still count the killed process among its clients. */
  readonly cephStaleClientMs: number;
  /** Lets the Ceph client of the frozen process run, and nothing else. That outlives the agent. */
  thawCephClientOnly(done: Completion<void>): void;
}

/** How far dwcp has parked a QEMU. It outlives the agent, and never waits for a disk or fails. */
export interface ParkingRecord {
  /** Null unless parking has begun. */
  read(): ParkingProgress | null;
  write(progress: ParkingProgress | null): void;
}

export interface ParkingProgress {
  readonly wasRunning: boolean;
  /** QEMU has ended all its I/O, and has given up its images. */
  readonly isReleased: boolean;
  /** Another process was parked, and this one has its memory. */
  readonly isRestored?: boolean | undefined;
}

/** The process that emulates a QEMU's TPM. Each call is idempotent, and does nothing if there is none. */
export interface TpmControl {
  /** Fails if another host could not use its state while its VM is parked. */
  requireReleasable(done: Completion<void>): void;
  freeze(done: Completion<void>): void;
  thaw(done: Completion<void>): void;
  /** Takes back the lock that `confirmReleased` gave up. Fails if another swtpm has it. */
  relock(done: Completion<void>): void;
  kill(done: Completion<void>): void;
}
