/**
 * Host services for the QEMU driver: starting destination QEMUs, finding the QEMUs that an earlier
 * agent left, and mapping the memory that a migration fills.
 */
import type { Completion } from '../../util/errors.ts';
import type { Guest, GuestReference, IncomingGuest, IncomingOptions } from '../hypervisor.ts';
import type { DigestKey, PageSet, Region } from '../memory.ts';
import type { PageHost } from '../memory-process.ts';
import type { ByteReceiveEvent } from '../transport.ts';
import type { QemuProcess } from './process.ts';

export interface QemuLauncher {
  /** As `Hypervisor.adopt`. The process is not touched. */
  attach(reference: GuestReference, done: Completion<Guest>): void;
  /**
   * Validates the description's `launch`, and reserves RAM and a run directory. The RAM is taken
   * over from `former` if that QEMU is still alive. Throws a preflight error when the host cannot
   * accept the VM.
   */
  reserve(options: IncomingOptions): DestinationSlot;
  /**
   * Marks the QEMU's run directory so that the QEMU is never killed as an orphan. Write errors are
   * ignored.
   */
  protect(reference: GuestReference): void;
  /** One entry for each QEMU that an agent of this data directory has started or adopted. */
  runDirectories(): readonly RunDirectory[];
  /** Runs `work` after the current call. Unlike a timer, it adds nothing to the downtime. */
  defer(work: () => void): void;
}

export interface RunDirectory {
  /** The QMP socket of the VM's `GuestReference`. Null when the QEMU never became a VM, or was released. */
  readonly socketPath: string | null;
  /**
   * The QEMU is alive and was once a managed VM, so it is no orphan: it may have been released, or
   * its record lost.
   */
  readonly isProtected: boolean;
  /**
   * Kills the QEMUs that dwcp started here, and removes the directory. Completes with their socket path, or with null
   * when there was none. An adopted QEMU is left to its owner.
   */
  destroy(done: Completion<string | null>): void;
}

/**
 * The resources reserved for one incoming VM. A slot holds one QEMU at a time: the first, or a
 * replacement.
 */
export interface DestinationSlot {
  /** The source's `launch` asks for the direct path. */
  readonly isDirectOffered: boolean;
  /** The RAM outlives a QEMU, so that a replacement finds the same pages. */
  readonly keepsRam: boolean;
  /** The RAM was taken over from the previous attempt. */
  readonly hasFormerRam: boolean;
  /**
   * Starts a QEMU with `-S -incoming defer` and the pause cause `stopped`, checks that it matches
   * the source VM, and saves the migration settings to restore afterwards. A failure may leave a
   * process that `killAll` must kill.
   */
  launch(done: Completion<LaunchedQemu>): void;
  /** Completes when no process of this slot is left. The RAM stays. */
  killAll(done: Completion<void>): void;
  /** Maps the shared RAM of the current QEMU and its replacements. Throws when it cannot. */
  mapRam(): DestinationRam;
  /** Throws when the link is closed, or when no QEMU listens. */
  openFeeder(options: FeederOptions): Feeder;
  /**
   * Offers the disks that both hosts see, so that memory pages that equal a disk block can be sent
   * as references.
   */
  offerKeptDisks(options: IncomingOptions): KeptDisksOffer;
  /** Digests of the current QEMU's own memory. Throws `ERR_DWCP_UNSUPPORTED` when it cannot be read. */
  readDigests(firstPage: number, pageCount: number, key: DigestKey): Uint8Array;
  /** Closes the agent's handles to the RAM. A live QEMU keeps its own. Idempotent. */
  close(): void;
  /** Does `close` and `killAll`, and removes the run directory. */
  destroy(done: Completion<void>): void;
}

export interface LaunchedQemu {
  readonly guest: ArrivingGuest;
  /** The socket on which this QEMU will listen for its migration stream. */
  readonly streamPath: string;
  /** All RAM is in shared files that `mapRam` can map. */
  readonly hasSharedRam: boolean;
  /** The host has free memory for a second copy of the VM's RAM. */
  readonly hasRoomToStage: boolean;
  /** Connects the VM's tap devices to their bridges. */
  connectNetworks(done: Completion<void>): void;
}

export interface ArrivingGuest extends Guest {
  readonly process: QemuProcess;
  /**
   * Records that the VM's current images are now on this host. Throws when the record cannot be
   * written.
   */
  settle(): void;
  arrivePaused(done: Completion<Guest>): void;
}

/** The destination's end of a QEMU migration, without its disks. */
export interface IncomingQemu extends IncomingGuest {
  /** The current QEMU. A replacement is another process. */
  readonly process: QemuProcess;
  arrivePaused(done: Completion<Guest>): void;
  detach(): void;
}

export interface RamRegion extends Region {
  /** A file was truncated or its file system is full, so that pages read as zeros. */
  readonly isLost: boolean;
}

/** The RAM of a destination QEMU, mapped into the agent. */
export interface DestinationRam {
  readonly host: PageHost;
  /** Lists the pages that have never been touched. */
  readonly holes: () => PageSet;
  /** Whether QEMU itself has read or written the page. Absent where loading the devices never writes to RAM. */
  readonly isTouchedByQemu?: (page: number) => boolean;
  readonly region: RamRegion;
}

export interface FeederOptions {
  readonly incoming: IncomingOptions;
  /**
   * The source was told that it may send pages separately, for staging. Otherwise it must send the
   * stream unchanged.
   */
  readonly mayStage: boolean;
  /** The socket on which QEMU listens for the stream. */
  readonly qemuPath: string;
  readonly onEvent: (event: ByteReceiveEvent) => void;
  /** Called when QEMU drops its stream. A fresh QEMU may then take over through `replace`. */
  readonly onLost: () => void;
}

/** Brings QEMU's migration stream from the link to the waiting QEMU. */
export interface Feeder {
  /**
   * True while everything received so far could be replayed to a new QEMU. Device state is never
   * kept.
   */
  readonly isRepeatable: boolean;
  /** Sends return-path bytes to the source. */
  say(bytes: Uint8Array): void;
  /** Feeds a fresh QEMU from the beginning. Throws when no QEMU listens at `qemuPath`, or the link is closed. */
  replace(qemuPath: string): void;
  /**
   * Returns a snapshot of the digests of the RAM that was fed to QEMU, which stays valid after
   * `close`. Null before QEMU has all of its RAM, and when the stream could not be parsed.
   */
  fedDigests(): ((firstPage: number, pageCount: number) => Uint8Array) | null;
  close(): void;
}

export interface KeptDisksOffer {
  /** The hash secrets in hex, keyed by file. */
  readonly secrets: Readonly<Record<string, string>>;
  close(): void;
}
