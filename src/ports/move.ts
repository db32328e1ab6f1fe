/** An operator's request for a move, and the answer of its dry run. */
import type { DiskDescription, DiskWishes, MemoryRoad } from './hypervisor.ts';
import type { TransferProfile } from './transfer-profile.ts';

/** The options of a move. This one shape travels from the command line to the core of the source. */
export interface MigrateOptions extends DiskWishes {
  readonly to: string;
  /** Default 300. */
  readonly maxDowntimeMs?: number;
  /**
   * The longest downtime allowed when nothing else makes the move converge. The default is `maxDowntimeMs`,
   * which is then never raised.
   */
  readonly maxDowntimeCeilingMs?: number;
  /** The share of CPU time that the guest may lose so that the move converges, 0 to 99; default 0. */
  readonly throttlePercentMax?: number;
  /**
   * Post-copy is the last resort for a QEMU move that does not converge: the guest runs at its destination before
   * its memory is there. **Losing either host then loses the guest.** Memory is then not compared. QEMU's stream
   * travels unencoded from the first round on. Default: the node's setting.
   */
  readonly allowPostcopy?: boolean;
  /** Bytes per second on the link, while this migration runs; default that of the node. */
  readonly maxBandwidth?: number;
  /** When memory is compared. Default `after` the resume; `strict` compares before, which costs downtime. */
  readonly verify?: 'after' | 'strict' | 'off';
  /** The transfer profile for pages. `v1` is the baseline for measurements. Default `v3`. */
  readonly profile?: TransferProfile;
}

/** The result of a dry run that found no obstacle. A move that would be refused yields an error instead. */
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
