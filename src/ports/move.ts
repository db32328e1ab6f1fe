/** The result of a dry run that found no obstacle. A move that would be refused yields an error instead. */
import type { DiskDescription, MemoryRoad } from './hypervisor.ts';

export interface MoveCheck {
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  /** The road that the source would offer, and why that is not the direct road. */
  readonly memory: MemoryRoad['road'];
  readonly memoryReason: string | null;
  /** The disks that would go along. With any, the destination checked its room for the memory alone. */
  readonly disks: readonly DiskDescription[];
  /** Memory and the used part of the disks. Zeros and encoding make the move smaller. */
  readonly totalBytes: number;
  /** Either host is in as many moves as it may, so the move would wait for its turn. */
  readonly wouldWait: boolean;
  /** The lowest of the link's measured rate and the limits; null when none of them is known. */
  readonly bytesPerSec: number | null;
  /** Null when the guest's hypervisor does not tell. */
  readonly dirtyBytesPerSec: number | null;
  /** The estimated time of all rounds. Null without `bytesPerSec`, or when the rounds would not converge. */
  readonly totalMs: number | null;
}
