/**
 * Host services for the QEMU driver: starting destination QEMUs, finding the QEMUs that an earlier
 * agent left, and mapping the memory that a migration fills.
 */

import type { Completion } from '../../util/errors.ts';
import type {
  Guest,
  GuestReference,
  IncomingGuest,
  IncomingOptions,
  VmmIncoming,
} from '../hypervisor.ts';
import type { DigestKey } from '../memory.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../vmm/feeder.ts';
import type { QemuProcess } from '../vmm/process.ts';
import type { DestinationRam, RamDigests } from '../vmm/ram.ts';
import type { MigrationWarnings } from '../warnings.ts';
import type { QemuLaunch } from './launch-data.ts';

export interface QemuLauncher {
  /**
   * Connects to a QEMU that an earlier agent process left, without changing its state. Answers as
   * `Hypervisor.adopt` does.
   */
  attach(reference: GuestReference, done: Completion<Guest | null>): void;
  kill(reference: GuestReference, done: Completion<void>): void;
  /**
   * Checks the incoming VM's command line, and reserves RAM and a run directory for it. If the
   * QEMU of an earlier attempt (`options.former`) is still alive, its RAM is reused. Fails with a
   * preflight error if this host cannot accept the VM.
   */
  reserve(options: IncomingOptions<QemuLaunch>, done: Completion<DestinationSlot>): void;
  /**
   * Marks the QEMU's run directory so that the QEMU is never killed as an orphan. Write errors are
   * ignored.
   */
  protectFromOrphanKill(reference: GuestReference): void;
  /** One entry for each QEMU that an agent of this data directory has started or adopted. */
  runDirectories(): readonly RunDirectory[];
  /** Runs `work` after the current call. Unlike a timer, it adds nothing to the downtime. */
  defer(work: () => void): void;
}

export interface RunDirectory {
  /**
   * The path of the QEMU's QMP socket, by which the VM's record identifies it. Null if there is
   * neither a readable record nor a process.
   */
  readonly socketPath: string | null;
  /**
   * The QEMU is alive and was once a managed VM, so it is no orphan: it may have been released, or
   * its record lost.
   */
  readonly isProtected: boolean;
  /**
   * Kills the QEMUs that dwcp started from this directory, and removes the directory. Completes
   * with their QMP socket path, or null if there were none. An adopted QEMU is not killed.
   */
  destroy(done: Completion<string | null>): void;
}

/**
 * The RAM and run directory reserved for one incoming VM. They are used by one QEMU at a time: the
 * first one, or a replacement if that dies.
 */
export interface DestinationSlot {
  /** What this host has to tell the operator so far. */
  readonly warnings?: MigrationWarnings | null;
  /** The source offers to have dwcp copy the shared RAM itself, outside QEMU's migration stream. */
  readonly isDirectOffered: boolean;
  /**
   * True if the VM's RAM survives the death of the destination QEMU, so that a replacement QEMU
   * finds the pages received so far.
   */
  readonly keepsRamOnQemuExit: boolean;
  /**
   * `mapRam` works before `launch`, QEMU leaves the RAM alone while it starts, and the source can
   * wait for that start.
   */
  readonly mayFillRamBeforeLaunch: boolean;
  /** The RAM was taken over from the QEMU of an earlier attempt at this migration. */
  readonly hasRamFromEarlierAttempt: boolean;
  /**
   * Starts a paused QEMU that waits for a migration (`-S -incoming defer`), and records that dwcp
   * paused it. Checks that it matches the source VM, and saves its migration settings to restore
   * afterwards. A failure may leave a process that `killAll` must kill.
   */
  launch(done: Completion<LaunchedQemu>): void;
  /**
   * Kills every QEMU started for this incoming VM, and completes when they are gone. The RAM is
   * kept.
   */
  killAll(done: Completion<void>): void;
  /** Maps the shared RAM of the current QEMU and its replacements. Throws when it cannot. */
  mapRam(): DestinationRam;
  /**
   * Starts passing the received migration stream to QEMU. Throws if the link to the source is
   * closed, or no QEMU listens for the stream.
   */
  openStreamFeeder(options: QemuFeederOptions): MigrationStreamFeeder;
  /**
   * Offers the disks that both hosts see, so that the source can send a memory page that equals a
   * block of such a disk as a reference to that block.
   */
  offerSharedDisks(options: IncomingOptions): DiskDeduplicationOffer;
  /** Digests of the current QEMU's own memory. */
  openDigests(key: DigestKey): RamDigests;
  /** Closes the agent's handles to the RAM. A live QEMU keeps its own. Idempotent. */
  close(): void;
  /** Closes the RAM, kills the incoming VM's QEMUs and removes their run directory. */
  destroy(done: Completion<void>): void;
}

export interface LaunchedQemu {
  readonly guest: ArrivingGuest;
  /** The socket on which this QEMU will listen for its migration stream. */
  readonly streamPath: string;
  /** All RAM is in shared files that `mapRam` can map. */
  readonly hasSharedRam: boolean;
  /** Connects the VM's tap devices to their bridges. */
  connectNetworks(done: Completion<void>): void;
  /** After the load, waits until the operator's network hook has ended. May call `done` at once. */
  awaitNetworkHook?(done: () => void): void;
  /** Fails if QEMU has lost a file or a network while it waited. */
  readonly recheckResources?: (done: Completion<void>) => void;
}

export interface ArrivingGuest extends Guest {
  readonly process: QemuProcess;
  /** Takes over the files that only the VM's owner may change. Call it after the commit. */
  beforeResume(done: () => void): void;
  /** Records that the VM's current images are now on this host. May call `done` at once. */
  recordImagesAsCurrent(done: Completion<void>): void;
  arrivePaused(done: Completion<Guest>): void;
}

/** The destination's end of a QEMU migration, without its disks. */
export interface IncomingQemu extends IncomingGuest, VmmIncoming {
  /** The current QEMU process. It changes if QEMU dies and is replaced during the migration. */
  readonly process: QemuProcess;
}

export interface DiskDeduplicationOffer {
  /** For each shared disk file, the key in hex with which both hosts hash its blocks. */
  readonly secrets: Readonly<Record<string, string>>;
  close(): void;
}
