/** The reports of a running node: progress, receipts, guests, peers and events. */
import type { Cipher } from '../ports/encryption.ts';
import type { HostHealth } from '../ports/group/group.ts';
import type {
  GuestKind,
  MemoryRoad,
  TransferProgress,
  WorkloadReport,
} from '../ports/hypervisor.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import type { BulkRdmaCounters } from '../ports/rdma.ts';
import type { PageClasses } from '../ports/transport.ts';
import type { DwcpError } from '../util/errors.ts';

export interface MigrationProgress extends TransferProgress {
  readonly migrationId: string;
  readonly phase: MigrationPhase;
  /** The move waits in phase `preflight` until both hosts are below their limit of concurrent moves. */
  readonly isWaiting: boolean;
  readonly round: number;
  readonly totalBytes: number;
  readonly goodputBytesPerSec: number;
  /** The link's current limit, in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** The estimated time left. Null when the move cannot converge at the current rates. */
  readonly etaMs: { readonly low: number; readonly high: number } | null;
  readonly reason: string;
}

export type MigrationPhase =
  | 'preflight'
  | 'precopy'
  | 'stopAndCopy'
  | 'committing'
  /** The guest runs at its destination, while part of its memory is still at the source. */
  | 'postcopy'
  | 'verifying'
  | 'completed'
  | 'failed'
  | 'cancelled'
  | 'outcomeUnknown';

export interface MigrationReceipt extends PageClasses {
  readonly migrationId: string;
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  readonly rounds: number;
  /** The steps taken to make the move converge, with their results. Empty when rounds sufficed. */
  readonly steps: readonly string[];
  /** The guest ran at its destination before all of its memory was there. */
  readonly postcopy: boolean;
  readonly totalMs: number;
  readonly stoppedMs: number;
  readonly wireBytes: number;
  readonly rawBytes: number;
  readonly comparedPages: number;
  readonly differentPages: number;
  /** How often the link broke, or an agent died, and the move went on. */
  readonly cuts: number;
  readonly restarts: number;
  /** After the last agent that died: pages that were at the destination already, and not sent again. */
  readonly heldPages: number;
  /** The transport at the end; null without a stream. `transportFallback` says why requested RDMA was not used. */
  readonly transport: 'tcp' | 'rdma' | null;
  readonly transportFallback: string | null;
  /** The road that the memory took; null when an earlier agent process ended the move. */
  readonly memory: MemoryRoad['road'] | null;
  /** The reason against the direct road; null on the direct road. */
  readonly memoryReason: string | null;
  /**
   * True when every page of RAM and disks was compared and is equal. False when a page differs: the VM runs at its destination, and its
   * memory or a disk is damaged. Null when the comparison did not run or was incomplete; `unverifiedReason` says why.
   */
  readonly verified: boolean | null;
  readonly unverifiedReason: string | null;
  /**
   * How pages were compared; null when none were. `crc32c` is used with a host of an older release, and misses a change
   * in any record that ends with its own CRC32C.
   */
  readonly comparison: 'keyed' | 'crc32c' | null;
  /** The disks that moved with the guest. */
  readonly disks: readonly MovedDisk[];
}

export interface MovedDisk {
  /** QEMU's name for the drive, or for the device that uses the drive. */
  readonly name: string;
  /** The virtual size, which the guest sees. */
  readonly sizeBytes: number;
  /** The space that the image takes at the source, backing files included. */
  readonly usedBytes: number;
  /** The image's path at the destination. */
  readonly file: string;
  /** The disk's share of the move's `wireBytes`. */
  readonly wireBytes: number;
  /** As {@link MigrationReceipt.verified}, for the blocks of this disk. */
  readonly verified: boolean | null;
}

export interface VmOwner {
  readonly vm: string;
  readonly owner: string;
  readonly epoch: number;
  /** The destination of the VM's current move, or null. */
  readonly movingTo: string | null;
}

export interface ClaimTerms {
  /** The host that the operator knows to be off. The claim is refused if another host owns the VM by now. */
  readonly from?: string | undefined;
  /** Destroys this host's frozen copy instead of resuming it, for a VM that may have run at the dead host. */
  readonly discardCopy?: boolean | undefined;
  /** The operator's word that the VM never ran at the dead host, so that this host's frozen copy may run again. */
  readonly resumeCopy?: boolean | undefined;
}

export interface ClaimReceipt {
  readonly guest: string;
  readonly epoch: number;
  /** A frozen copy was here and runs again. False: this host owns a guest that it must start anew. */
  readonly resumed: boolean;
  /** Present when a frozen copy may be older than the VM's disks. It waits for a claim with `discardCopy` or `resumeCopy`. */
  readonly isCopyUndecided?: true;
}

export interface GuestStatus {
  readonly name: string;
  readonly kind: GuestKind;
  readonly state: 'running' | 'paused' | 'fenced' | 'incoming' | 'outcomeUnknown';
  readonly memoryBytes: number;
  /** The road that a move would take; null before the first probe. `memoryReason` says why the road is not direct. */
  readonly memory: MemoryRoad['road'] | null;
  readonly memoryReason: string | null;
  readonly pid: number;
  readonly migrationId: string | null;
  readonly epoch: number;
  readonly workload: WorkloadReport | null;
}

export interface PeerStatus {
  readonly id: string;
  readonly connected: boolean;
  readonly streams: number;
  readonly mode: LinkMode;
  /** The operator's setting for the mode. */
  readonly modePolicy: LinkMode | 'auto';
  /** The last change of the mode; null while there was none. */
  readonly modeChange: LinkModeChange | null;
  /** The cipher for memory to and from the peer; null without a link. */
  readonly encryption: Cipher | 'off' | null;
  /** The current transport for memory; null without a stream. */
  readonly transport: 'tcp' | 'rdma' | null;
  /** The reason why some or all streams lack the requested RDMA, or null. */
  readonly transportFallback: string | null;
  readonly rdma: BulkRdmaCounters;
  /** Read back from the kernel; null without a stream. */
  readonly congestionControl: string | null;
  /** The link's current limit, in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** Why the link is down or cannot carry memory; null while all is well. */
  readonly problem: Problem | null;
  readonly wireBytesSent: number;
  readonly wireBytesReceived: number;
  /** Chunks sent again on another stream. */
  readonly chunksReinjected: number;
  /** Chunks that arrived damaged; each was sent again. */
  readonly chunksCorrupt: number;
  /** Frames that failed authentication, and replayed frames. Both indicate tampering on the wire. */
  readonly framesForged: number;
  readonly framesReplayed: number;
}

export interface MigrationStatus extends MigrationProgress {
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  readonly side: 'source' | 'destination';
  readonly error: MigrationFault | null;
  readonly receipt: MigrationReceipt | null;
}

/** An attempted change of a link's mode. Times are null where nothing could be measured. */
export interface LinkModeChange {
  /** The change's sequence number on this link, from 1. */
  readonly number: number;
  readonly from: LinkMode;
  readonly to: LinkMode;
  readonly forced: boolean;
  readonly reason: string;
  /** `inForce` here, not yet confirmed by the peer; then `agreed`, or `rolledBack` on both sides. */
  readonly outcome: 'inForce' | 'agreed' | 'rolledBack';
  /** The reason for the rollback, or null. */
  readonly problem: string | null;
  /** The time from the first sample for the new mode to the decision; null when an operator or the peer decided. */
  readonly detectedMs: number | null;
  /** The time from the decision until all settings were in force here. */
  readonly appliedMs: number;
  /** The further time until every stream had a chunk acknowledged under the new settings. */
  readonly effectiveMs: number | null;
  /** The longest time without a chunk that landed here meanwhile. */
  readonly stallMs: number | null;
}

/** The reason why a move failed or its guest is stopped, with a remedy. */
export type MigrationFault = Problem;

export interface Problem {
  readonly code: string;
  readonly message: string;
  readonly hint: string | null;
}

export type NodeEvent =
  | { readonly type: 'peerUp' | 'peerDown'; readonly peer: string; readonly detail: string }
  | { readonly type: 'migration'; readonly status: MigrationStatus }
  /** A mode change came into force, was agreed by the peer, took effect, or was rolled back. */
  | { readonly type: 'linkMode'; readonly peer: string; readonly change: LinkModeChange }
  /** A guest appeared, or its state, process, epoch or migration changed. Null: the guest left or ended. */
  | { readonly type: 'guest'; readonly guest: string; readonly status: GuestStatus | null }
  /** An ownership change that this host applied. A start replays the log. Null: the VM has no owner any more. */
  | { readonly type: 'owner'; readonly vm: string; readonly owner: VmOwner | null }
  /** `leader` is null while the group has no leader. */
  | { readonly type: 'leader'; readonly leader: string | null; readonly term: number }
  /** A host of the group answers no more, or answers again. */
  | { readonly type: 'member'; readonly host: string; readonly health: HostHealth }
  /** A version of a shared state is whole on this host, and can be read. */
  | { readonly type: 'state'; readonly origin: string; readonly name: string }
  | { readonly type: 'fault'; readonly error: DwcpError }
  /** Identity files were reread and are in force: all files, or only the revocation files. */
  | { readonly type: 'identity'; readonly read: 'all' | 'revoked' }
  /** The node stopped by itself and may not go on; the last event. */
  | { readonly type: 'halted'; readonly error: DwcpError };
