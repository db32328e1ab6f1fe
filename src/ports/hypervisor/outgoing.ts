/** The source of a migration: sends a VM, freezes it, and ends it or takes it back. */

import type { Completion, DwcpError } from '../../util/errors.ts';
import type { DiskDescription } from '../guest-description.ts';
import type { DigestKey, Digests, WriteSample } from '../memory.ts';
import type { TransferProfile } from '../transfer-profile.ts';
import type { BulkLink, PageClasses, ReferenceCounters, TransferIdentity } from '../transport.ts';
import type { IncomingEndpoint } from '../vmm/endpoint.ts';
import type { Launch } from '../vmm/launch-data.ts';
import type {
  PostcopySource,
  ReturnPathSource,
  StreamedMemory,
  StreamSourceOptions,
} from '../vmm/stream.ts';

export interface OutgoingMigration {
  readonly pages?: SentPages | undefined;
  readonly writes?: GuestWrites | undefined;
  readonly stream?: StreamedMemory | undefined;
  readonly returnPath?: ReturnPathSource | undefined;
  readonly postcopy?: PostcopySource;
  /** The first round sends all pages, and later rounds the dirtied pages. Completes when all are acknowledged. */
  round(done: Completion<RoundReport>): void;
  /**
   * Takes 1 to 99 percent of the VM's CPU time away, until the VM is paused or the migration ends.
   * 0 lifts the throttle at once. Fails with `ERR_DWCP_UNSUPPORTED` if this VM cannot be throttled.
   */
  throttle(percent: number, done: Completion<void>): void;
  /** Returns the current counters. Cheap, and safe to call at any time. */
  progress(): TransferProgress & ReferenceCounters;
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

/** dwcp can read the RAM of the running VM. */
export interface GuestWrites {
  /** As `RegionWriteWatch.sample`. Fails if this VM's RAM turns out to be unreadable. */
  sample(done: Completion<WriteSample>): void;
  /** Leaves the pages that the guest keeps rewriting out of the first round. Follows a sample. */
  deferHotPages(): void;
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
  /** The link's limit at the start, in bytes per second; default 0, which is none. */
  readonly maxBandwidth?: number;
  readonly profile: TransferProfile;
  /** The hosts will compare the VM's memory; default false. */
  readonly verifies?: boolean;
  readonly onFailure: (error: DwcpError) => void;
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

export const EMPTY_TRANSFER_PROGRESS: TransferProgress = {
  zeroPages: 0,
  duplicatePages: 0,
  deltaPages: 0,
  compressedPages: 0,
  rawPages: 0,
  rawBytes: 0,
  wireBytes: 0,
  ackedBytes: 0,
  remainingBytes: 0,
  dirtyBytesPerSec: 0,
};
