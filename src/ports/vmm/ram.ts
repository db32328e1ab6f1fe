/** The RAM of a QEMU process, as the two sides of a migration reach it. */

import type { Completion } from '../../util/errors.ts';
import type { OutgoingOptions } from '../hypervisor.ts';
import type { Digests, DirtyTracker, ProcessMemory, RamRegion } from '../memory.ts';
import type { PageOperations } from '../memory-process.ts';

/** The RAM of a destination QEMU, mapped into the agent. */
export interface DestinationRam {
  readonly host: PageOperations;
  /**
   * Whether QEMU itself has read or written the page, as it may while it loads the device state.
   * Absent if loading the device state never writes to RAM.
   */
  readonly isTouchedByQemu?: (page: number) => boolean;
  /** Where QEMU has the RAM, once it has started. */
  readonly locateInQemu?: () => ProcessMemory;
  /** Nothing has written to it yet, although QEMU may have allocated it ahead. */
  readonly isUnwritten?: boolean;
  /** As `PageReceiveOptions.numaNodes`. */
  readonly numaNodes?: readonly number[];
  readonly region: RamRegion;
}

export interface TrackedRam {
  readonly region: RamRegion;
  readonly tracker: DirtyTracker;
  /** Whether a disk read that is in flight may write to the RAM unseen by the tracker. */
  readonly mayUseDirectIo: () => boolean;
  /** For the video memory, which QEMU still sends itself. */
  readonly rescan?: RamRescan | undefined;
  /**
   * Checks that QEMU's running migration leaves this RAM out of its stream, since dwcp sends it.
   */
  readonly checkSharedRamExcluded: (done: Completion<void>) => void;
}

export interface RamBlock {
  /** The block's name in QEMU's migration stream. */
  readonly name: string;
  /** Where it begins in QEMU's address space. */
  readonly address: bigint;
  readonly sizeBytes: number;
}

/**
 * The blocks in which a QEMU may miss writes while it migrates. Once the VM is paused, they are
 * compared with what QEMU sent, and changed pages are sent again.
 */
export interface RamRescan {
  readonly pid: number;
  readonly blocks: readonly RamBlock[];
  /** False if QEMU leaves out only video memory, or pages that the guest calls free. */
  readonly missesGuestWrites: boolean;
}

/** Digests a QEMU's RAM as it is now. Fails with `ERR_DWCP_UNSUPPORTED` if it cannot be read. */
export interface RamDigests {
  read(firstPage: number, pageCount: number, done: Completion<Digests>): void;
  close(): void;
}

export type SourceDigestOptions = Pick<
  OutgoingOptions,
  'digestKey' | 'launch' | 'verifies' | 'mayPostcopy'
>;

export interface RamDigestsWithCoverage extends RamDigests {
  readonly rescan?: RamRescan | undefined;
  /**
   * A message that says which guest memory these digests do not cover, or null if they cover all.
   */
  readonly coverageWarning: string | null;
}
