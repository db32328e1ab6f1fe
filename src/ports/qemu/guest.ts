/** What the driver needs of a managed QEMU beyond its process: its files, its definition, its memory and its disks. */
import type { ImagePlaces } from '../../protocols/qemu/open-images.ts';
import type { MigrationSettings } from '../../protocols/qemu/settings.ts';
import type { Completion } from '../../util/errors.ts';
import type {
  DiskDescription,
  DiskWishes,
  GuestDescription,
  GuestNeeds,
  OutgoingMigration,
  OutgoingOptions,
  PreflightOptions,
} from '../hypervisor.ts';
import type { DigestKey, DirtyTracker, PageSet } from '../memory.ts';
import type { PageHost } from '../memory-process.ts';
import type { Carrier, CarrierOptions } from './carrier.ts';
import type { RamRegion } from './launch.ts';

/** `unknown` stands in for the settings that an agent of an earlier release did not save. */
export type SavedSettings = MigrationSettings | 'unknown';

/** The VM's run directory, which outlives the agent. A write throws when the disk is full. */
export interface GuestFiles {
  /** A free path for the socket into which QEMU writes the stream of a transfer. */
  streamSocket(transferId: number): string;
  savedSettings(): SavedSettings | null;
  saveSettings(settings: MigrationSettings): void;
  forgetSettings(): void;
  /** Puts the operator's monitor sockets where they were declared. */
  placeMonitors(): void;
  /** No later agent takes the VM for an orphan. */
  release(): void;
}

/** Reads the VM and its host. Nothing here changes whether the VM runs. */
export interface QemuInspector {
  /** Keeps what is `known` and cannot change. */
  readNeeds(known: GuestNeeds, done: Completion<GuestNeeds>): void;
  probeRam(done: Completion<RamProbe>): void;
  describeLaunch(wishes: DiskWishes, done: Completion<DescribedLaunch>): void;
  /** Fails with a preflight code for every obstacle that the source can foresee. */
  checkSource(options: PreflightOptions, isDirect: boolean, done: Completion<void>): void;
  /** Fails when the VM differs from the one that `launch` describes. */
  checkUnchanged(launch: GuestDescription['launch'] | undefined, done: Completion<void>): void;
  commandLine(): readonly string[];
  imagePlaces(): ImagePlaces;
}

export interface RamProbe {
  /** What keeps the RAM off the direct path, with the remedy if there is any. Null when nothing does. */
  readonly obstacle: string | null;
  /** The size of the shared RAM files, memory modules included. */
  readonly sharedBytes: number;
}

export interface DescribedLaunch {
  /** The launch terms without `memory` and `settings`. */
  readonly launch: GuestDescription['launch'];
  /** The disks to copy. */
  readonly disks: readonly DiskDescription[];
}

/** The ways in which the agent reads the memory of a VM that migrates. */
export interface SourceMemory {
  readonly host: PageHost;
  /** Maps the shared RAM, and starts to track QEMU's writes to it. */
  trackRam(done: Completion<TrackedRam>): void;
  /** Asks QEMU now, because it is frozen when the digests are read. */
  openDigests(key: DigestKey, done: Completion<MemoryDigests>): void;
  /** The host has free memory for a second copy of the VM's RAM. */
  hasRoomToStage(): boolean;
  /** Holds that memory until the page carrier takes it. Returns the idempotent function that frees it. */
  reserveStaging(): () => void;
  /** Throws when the link is closed. */
  openPageCarrier(options: CarrierOptions, key: DigestKey): Carrier;
  /**
   * Checks that the destination sees the disks that stay, and indexes them so that pages which lie in them travel by
   * name. Completes with the idempotent function that ends the naming.
   */
  shareKeptDisks(options: OutgoingOptions, done: Completion<() => void>): void;
}

export interface TrackedRam {
  readonly region: RamRegion;
  readonly tracker: DirtyTracker;
  /** Lists the pages that nobody has touched so far. */
  readonly holes: () => PageSet;
  /** Fails when QEMU's running migration is about to send this RAM in its own stream. */
  readonly checkLeftOut: (done: Completion<void>) => void;
}

export interface MemoryDigests {
  /** Guest memory that the comparison leaves out, or null. */
  readonly uncompared: string | null;
  read(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void;
  close(): void;
}

export interface SourceDisks {
  /** Opens a migration that copies `options.disks`, around the one of the memory. */
  openOutgoing(
    options: OutgoingOptions,
    openMemory: (done: Completion<OutgoingMigration>) => void,
    done: Completion<OutgoingMigration>,
  ): void;
  /** Stops dwcp's NBD server, if there is one, and removes its dirty bitmaps. */
  stopServer(done: Completion<void>): void;
  /** Starts and stops the server. QEMU has only one, and only a trial tells whether another program has started it. */
  tryServer(done: Completion<void>): void;
  /** Removes the server and the dirty bitmaps of an agent that died during a migration. */
  removeLeftovers(done: Completion<void>): void;
  /** Records that the images in use are this VM's current ones. Throws when that cannot be written. */
  settle(): void;
}
