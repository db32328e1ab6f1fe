/**
 * The interfaces through which the QEMU driver reaches a managed VM's files, configuration, memory
 * and disks. `process.ts` has the interface to its process.
 */

import type { Completion } from '../../util/errors.ts';
import type {
  GuestNeeds,
  MigrationRequestOptions,
  OutgoingOptions,
  PreflightOptions,
} from '../hypervisor.ts';
import type { DigestKey } from '../memory.ts';
import type { PageOperations } from '../memory-process.ts';
import type { OpenImage } from '../ownership/history.ts';
import type { CarrierOptions, MigrationStreamCarrier } from '../vmm/carrier.ts';
import type { MigrationSettings } from '../vmm/process.ts';
import type {
  RamBlock,
  RamDigestsWithCoverage,
  SourceDigestOptions,
  TrackedRam,
} from '../vmm/ram.ts';
import type { InspectedLaunch, QemuLaunch } from './launch-data.ts';

/**
 * QEMU's migration settings from before dwcp changed them, kept so that they can be restored.
 * `unknown` means that an agent changed them, and their record is missing or unreadable.
 */
export type SavedMigrationSettings = MigrationSettings | 'unknown';

/** The VM's run directory, which outlives the agent. A write throws when the disk is full. */
export interface GuestFiles {
  /** Returns an unused path for the socket to which QEMU will write its migration stream. */
  newStreamSocketPath(transferId: number): string;
  savedMigrationSettings(): SavedMigrationSettings | null;
  saveMigrationSettings(settings: MigrationSettings): void;
  forgetMigrationSettings(): void;
  /**
   * Puts the operator's sockets and pid file at their paths, and gives QEMU's user its
   * images. The VM runs without these, so it never fails.
   */
  placeFilesAndChownImages(done: () => void): void;
  /** Makes this QEMU's TPM state the one that the VM's next start uses. Absent in simulations. */
  adoptTpmState?(done: Completion<void>): void;
  /** Records that dwcp no longer manages the VM, so that no later agent kills it as an orphan. */
  release(): void;
}

/** Read-only queries about a VM and its host. None of them pauses or resumes the VM. */
export interface QemuInspector {
  /** Reads what the VM requires of a host, and reuses the parts of `knownNeeds` that cannot change. */
  readNeeds(knownNeeds: GuestNeeds, done: Completion<GuestNeeds>): void;
  probeRam(done: Completion<RamProbeResult>): void;
  /** Begins slow reads whose results `describeLaunch` will find cached. Absent in simulations. */
  prefetchBootFileHashes?(): void;
  describeLaunch(options: MigrationRequestOptions, done: Completion<InspectedLaunch>): void;
  /** Checks that the VM can migrate, and fails for any obstacle that the source can foresee. */
  checkSource(
    options: PreflightOptions<QemuLaunch>,
    isDirect: boolean,
    done: Completion<void>,
  ): void;
  /** Fails when the VM differs from the one that `launch` describes. */
  checkLaunchUnchanged(launch: QemuLaunch, done: Completion<void>): void;
  /** The paths of the files that QEMU has open. It needs no answer from QEMU, which may be frozen. */
  openFiles(): readonly string[];
  commandLine(): readonly string[];
  /** The images that the VM writes to. Asking does not stall the VM. */
  readImages(done: Completion<readonly OpenImage[]>): void;
}

export interface RamProbeResult {
  /** Why dwcp cannot copy the VM's RAM itself, with the remedy if there is one. Null if it can. */
  readonly obstacle: string | null;
  /**
   * The total size of the shared files that hold the VM's RAM, including added memory modules
   * (DIMMs).
   */
  readonly sharedBytes: number;
  /** See `findMemoryBlocks`. Absent in simulations. */
  readonly blocks?: readonly RamBlock[];
}

/** The ways in which the agent reads the memory of a VM that migrates. */
export interface SourceMemory {
  readonly host: PageOperations;
  /** Maps the shared RAM, and starts to track QEMU's writes to it. */
  trackRam(done: Completion<TrackedRam>): void;
  /** See `VmmGuest.lastScanMs`. */
  lastScanMs?(): number;
  /**
   * Prepares to compute digests of the VM's memory. QEMU is asked for the memory layout now,
   * because it will be frozen, and unable to answer, when the digests are read.
   */
  openDigests(options: SourceDigestOptions, done: Completion<RamDigestsWithCoverage>): void;
  /**
   * Opens a transfer that extracts the RAM pages from QEMU's migration stream and sends them
   * separately. Throws if the link to the destination is closed.
   */
  openPageCarrier(options: CarrierOptions, key: DigestKey): MigrationStreamCarrier;
  /** Opens a transfer that leaves the pages in the stream. Throws like `openPageCarrier`. */
  openByteCarrier(options: CarrierOptions): MigrationStreamCarrier;
  /**
   * Checks that the destination sees the disks that are not copied, and lets memory pages that
   * equal one of their blocks be sent as references. Completes with an idempotent function that
   * stops this.
   */
  enableSharedDiskReferences(
    options: OutgoingOptions<QemuLaunch>,
    done: Completion<() => void>,
  ): void;
}
