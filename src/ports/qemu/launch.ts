/**
 * What a host does for the QEMU driver apart from talking to one process: it starts destination QEMUs, finds the QEMUs
 * that an earlier agent left, and reaches the memory that a migration fills.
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
   * Checks the launch terms, and sets RAM and a run directory aside. The RAM is taken over from `former` if that QEMU
   * still lives. Throws a preflight error when the host cannot take the VM.
   */
  reserve(options: IncomingOptions): DestinationSlot;
  /** Marks the QEMU's run directory, as far as the disk allows. */
  protect(reference: GuestReference): void;
  /** One entry for each QEMU that an agent of this data directory has started or adopted. */
  runDirectories(): readonly RunDirectory[];
  /** Runs `work` after the current call. Unlike a timer, it adds nothing to the downtime. */
  defer(work: () => void): void;
}

export interface RunDirectory {
  /** The QMP socket of the VM's `GuestReference`. Null when the QEMU never became a VM, or was released. */
  readonly socketPath: string | null;
  /** The QEMU lives, and was once recorded as a VM: it was released since, or its record may have been lost. */
  readonly isProtected: boolean;
  /**
   * Kills the QEMUs that dwcp started here, and removes the directory. Completes with their socket path, or with null
   * when there was none. An adopted QEMU is left to its owner.
   */
  destroy(done: Completion<string | null>): void;
}

/** The place of one incoming VM. It holds one QEMU at a time: the first, or a replacement. */
export interface DestinationSlot {
  /** The source's launch terms ask for the direct path. */
  readonly isDirectOffered: boolean;
  /** The RAM outlives a QEMU, so that a replacement finds the same pages. */
  readonly keepsRam: boolean;
  /** The RAM is that of the former attempt. */
  readonly hasFormerRam: boolean;
  /**
   * Starts a QEMU with `-S -incoming defer` and the pause cause `stopped`, checks that it is the source's VM, and saves
   * the migration settings that it is to be left with. A failure may leave a process for `killAll`.
   */
  launch(done: Completion<LaunchedQemu>): void;
  /** Completes when no process of this slot is left. The RAM stays. */
  killAll(done: Completion<void>): void;
  /** Maps the shared RAM of the current QEMU and its replacements. Throws when it cannot. */
  mapRam(): DestinationRam;
  /** Throws when the link is closed, or when no QEMU listens. */
  openFeeder(options: FeederOptions): Feeder;
  /** Offers the disks that both hosts see, so that pages which lie in them can travel by name. */
  offerKeptDisks(options: IncomingOptions): KeptDisksOffer;
  /** Digests of the current QEMU's own memory. Throws `ERR_DWCP_UNSUPPORTED` when it cannot be read. */
  readDigests(firstPage: number, pageCount: number, key: DigestKey): Uint8Array;
  /** Drops the agent's hold on the RAM. A QEMU that lives keeps its own. Idempotent. */
  close(): void;
  /** `close` and `killAll`, and the run directory goes too. */
  destroy(done: Completion<void>): void;
}

export interface LaunchedQemu {
  readonly guest: ArrivingGuest;
  /** The socket at which this QEMU is to wait for its stream. */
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
  /** Records that the VM lives here now. Throws when that cannot be written. */
  settle(): void;
  arriveHeld(done: Completion<Guest>): void;
}

/** The destination's end of a QEMU migration, without its disks. */
export interface IncomingQemu extends IncomingGuest {
  /** The current QEMU. A replacement is another process. */
  readonly process: QemuProcess;
  arriveHeld(done: Completion<Guest>): void;
  detach(): void;
}

export interface RamRegion extends Region {
  /** A file was truncated or its file system is full, so that pages read as zeros. */
  readonly isLost: boolean;
}

/** The RAM of a destination QEMU, mapped into the agent. */
export interface DestinationRam {
  readonly host: PageHost;
  /** Lists the pages that nobody has touched so far. */
  readonly holes: () => PageSet;
  /** Whether QEMU itself has read or written the page. Absent where loading the devices never writes to RAM. */
  readonly isTouchedByQemu?: (page: number) => boolean;
  readonly region: RamRegion;
}

export interface FeederOptions {
  readonly incoming: IncomingOptions;
  /** Staging was offered to the source. Otherwise the stream must come whole. */
  readonly mayStage: boolean;
  /** Where QEMU waits. */
  readonly qemuPath: string;
  readonly onEvent: (event: ByteReceiveEvent) => void;
  /** Called when QEMU drops its stream. A fresh QEMU may then take over through `replace`. */
  readonly onLost: () => void;
}

/** Brings QEMU's migration stream from the link to the waiting QEMU. */
export interface Feeder {
  /** True while a fresh QEMU could be given all that has come. Device state is never kept. */
  readonly isRepeatable: boolean;
  /** Sends return-path bytes to the source. */
  say(bytes: Uint8Array): void;
  /** Feeds a fresh QEMU from the beginning. Throws when no QEMU listens at `qemuPath`, or the link is closed. */
  replace(qemuPath: string): void;
  /**
   * A snapshot of the digests of the RAM as QEMU was fed, which outlives `close`. Null before QEMU has all of its RAM,
   * and when the stream was not understood.
   */
  fedDigests(): ((firstPage: number, pageCount: number) => Uint8Array) | null;
  close(): void;
}

export interface KeptDisksOffer {
  /** The hash secrets in hex, keyed by file. */
  readonly secrets: Readonly<Record<string, string>>;
  close(): void;
}
