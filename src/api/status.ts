/**
 * The types in which a node reports its migrations and their results, its VMs, peers and events.
 */
import type { Cipher } from '../ports/encryption.ts';
import type { HostHealth } from '../ports/group/group.ts';
import type {
  MemoryPath,
  ProcessKind,
  TransferProgress,
  WorkloadReport,
} from '../ports/hypervisor.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import type { BulkRdmaCounters } from '../ports/rdma.ts';
import type { PageClasses } from '../ports/transport.ts';
import type { DwcpError } from '../util/errors.ts';

/** How far a migration has got. */
export interface MigrationProgress extends TransferProgress {
  readonly migrationId: string;
  readonly phase: MigrationPhase;
  /**
   * The migration is queued in phase `preflight` until both hosts are below their limit of
   * concurrent migrations.
   */
  readonly isWaiting: boolean;
  readonly round: number;
  readonly totalBytes: number;
  readonly goodputBytesPerSec: number;
  /** The link's current limit, in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** The estimated time left. Null when the migration cannot converge at the current rates. */
  readonly etaMs: { readonly low: number; readonly high: number } | null;
  readonly reason: string;
  /** Null unless the migration was started with `hold` or `cutoverAt` and has not ended. */
  readonly hold: HoldStatus | null;
}

/** The state of a migration that waits for its cutover. */
export interface HoldStatus {
  /** The copy is made, and paced rounds keep it current. The phase stays `precopy` meanwhile. */
  readonly isHolding: boolean;
  /**
   * The downtime that a cutover would have now, predicted from the last round. Null until the copy
   * is current, and while the link is down.
   */
  readonly downtimeMs: number | null;
  /** When the migration cuts over by itself, in milliseconds since 1970; null if it never does. */
  readonly cutoverAt: number | null;
  readonly isCuttingOver: boolean;
  /** Why the last cutover did not happen, so that the migration is still held; otherwise null. */
  readonly problem: Problem | null;
}

/** The phases of a migration, in order. The last four are its possible ends. */
export type MigrationPhase =
  | 'preflight'
  | 'precopy'
  | 'stopAndCopy'
  | 'committing'
  /** The VM runs at its destination, while part of its memory is still at the source. */
  | 'postcopy'
  | 'verifying'
  | 'completed'
  | 'failed'
  | 'cancelled'
  | 'outcomeUnknown';

/** The result of a migration after which the VM is at its destination. */
export interface MigrationReceipt extends PageClasses {
  readonly migrationId: string;
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  readonly rounds: number;
  /**
   * The steps taken to make the migration converge, with their results. Empty when pre-copy rounds
   * sufficed.
   */
  readonly steps: readonly string[];
  /** The VM ran at its destination before all of its memory had arrived. */
  readonly postcopy: boolean;
  readonly totalMs: number;
  /** The downtime: how long the VM was paused for the switchover. 0 if it was paused anyway. */
  readonly stoppedMs: number;
  /** The VM was stopped, and still is. Only its files were sent. */
  readonly isStopped?: boolean;
  /** How long the VM was throttled so that the migration converges; 0 if it was not. */
  readonly throttledMs: number;
  /** The share of its CPU time that the throttle was set to take meanwhile, on average. */
  readonly throttledPercent: number;
  /**
   * From the request to cut over until the source heard that the VM runs at its destination. Null
   * if the migration was not held.
   */
  readonly cutoverMs: number | null;
  /** The limit on downtime, present only if `stoppedMs` exceeded it despite the prediction. */
  readonly missedDowntimeLimitMs?: number;
  readonly wireBytes: number;
  readonly rawBytes: number;
  readonly comparedPages: number;
  readonly differentPages: number;
  /**
   * How often the migration continued after a broken link (`cuts`) or an agent restart
   * (`restarts`).
   */
  readonly cuts: number;
  readonly restarts: number;
  /**
   * The pages that were not sent again after the last agent restart, because the destination
   * already had them.
   */
  readonly heldPages: number;
  /** The bytes that the source read from disks that both hosts can read, to find pages there. */
  readonly indexedBytes: number;
  /** The memory that the destination read from shared or copied disks instead of receiving it. */
  readonly referencedBytes: number;
  /** The memory that the destination copied from VMs that had arrived before, instead of receiving it. */
  readonly sharedBytes: number;
  /**
   * The transport that carried memory at the end; null if no data connection was open.
   * `transportFallback` says why RDMA was not used although it was requested.
   */
  readonly transport: 'tcp' | 'rdma' | null;
  readonly transportFallback: string | null;
  /**
   * How memory was sent: `direct` (dwcp copied the shared RAM) or `stream` (QEMU's migration
   * stream). Null if the transfer ended before the agent last restarted.
   */
  readonly memory: MemoryPath['dataPath'] | null;
  /**
   * Why dwcp did not copy the VM's shared RAM itself (`memory` is not `direct`); null if it did.
   * If the copy started over, it says why.
   */
  readonly memoryReason: string | null;
  /**
   * True when every page of RAM and disks was compared and is equal. False when a page differs: the VM runs at its destination, and its
   * memory or a disk is damaged. Null when the comparison did not run or was incomplete; `unverifiedReason` says why.
   */
  readonly verified: boolean | null;
  readonly unverifiedReason: string | null;
  /** How pages were compared: by a hash with a secret key. Null if none were. */
  readonly comparison: 'keyed' | null;
  /** The disks that were copied with the VM. */
  readonly disks: readonly MovedDisk[];
  /** What the VM had at its source, and does not have in the same way at its destination. */
  readonly warnings: readonly string[];
  /** Facts about the VM at its destination, such as its VNC display. */
  readonly notes: readonly string[];
}

/** A disk that a migration copied. */
export interface MovedDisk {
  /** QEMU's name for the drive, or for the device that uses the drive. */
  readonly name: string;
  /** The virtual size, which the guest sees. */
  readonly sizeBytes: number;
  /** The space that the image takes at the source, backing files included. */
  readonly usedBytes: number;
  /** The image's path at the destination. */
  readonly file: string;
  /** The disk's share of the migration's `wireBytes`. */
  readonly wireBytes: number;
  /** As {@link MigrationReceipt.verified}, for the blocks of this disk. */
  readonly verified: boolean | null;
}

/** The host that may run a VM, according to the replicated log. */
export interface VmOwner {
  readonly vm: string;
  readonly owner: string;
  readonly epoch: number;
  /** The destination of the VM's current migration, or null. */
  readonly movingTo: string | null;
}

/** See {@link DwcpNode.resolveDifference}. */
export type DifferenceDecision = 'resume' | 'discardCopy';

/** The options of {@link DwcpNode.claim}. */
export interface ClaimTerms {
  /**
   * The VM's current owner, which the operator knows to be powered off. The request to take over
   * the VM is refused if another host owns it by now.
   */
  readonly from?: string | undefined;
  /**
   * Kills the frozen copy of the VM that a migration left on this host, instead of resuming it. Use
   * it if the VM may have run on the dead host, which would make the copy outdated.
   */
  readonly discardCopy?: boolean | undefined;
  /**
   * Resumes the frozen copy of the VM that a migration left on this host. The operator asserts that
   * the VM never ran on the dead host.
   */
  readonly resumeCopy?: boolean | undefined;
  /**
   * Refuses a VM that was stopped or released, or that libvirt migrated out of the cluster. Set it if
   * you start whatever you claim: a claim makes the cluster forget the stop.
   */
  readonly unlessStopped?: boolean | undefined;
}

/** The result of {@link DwcpNode.claim}. */
export interface ClaimReceipt {
  readonly guest: string;
  readonly epoch: number;
  /**
   * True if this host resumed a suspended copy of the VM that a migration had left here. False if
   * this host now owns the VM but has not resumed it.
   */
  readonly resumed: boolean;
  /**
   * Present when a migration left a suspended copy of the VM on this host, and its memory may be
   * older than the VM's disks. The copy stays suspended until the operator claims the VM again with
   * `discardCopy` or `resumeCopy`.
   */
  readonly isCopyUndecided?: true;
}

/** A VM on this host. */
export interface GuestStatus {
  readonly name: string;
  readonly kind: ProcessKind;
  /** The QEMU belongs to a libvirt domain. */
  readonly isDomain?: true;
  readonly state: 'running' | 'paused' | 'fenced' | 'incoming' | 'outcomeUnknown';
  readonly memoryBytes: number;
  /** The size of the host's pages behind the VM's RAM, such as 4 KiB or 2 MiB. Null if unknown. */
  readonly pageBytes?: number | null;
  /** Where the VM's VNC and SPICE consoles listen on its host, such as `vnc://10.0.0.2:5901`. */
  readonly consoles?: string[];
  /**
   * How a migration would send the VM's memory; null until that has been checked. `memoryReason`
   * says why it is not `direct`, in which dwcp copies the shared RAM itself.
   */
  readonly memory: MemoryPath['dataPath'] | null;
  readonly memoryReason: string | null;
  readonly pid: number;
  readonly migrationId: string | null;
  readonly epoch: number;
  readonly workload: WorkloadReport | null;
}

/** The link to another host. */
export interface PeerStatus {
  readonly id: string;
  /** Where this host dials the peer's control port, as `HOST:PORT`. */
  readonly address: string;
  /** The subnet that carries memory to the peer; null unless the link uses a migration network. */
  readonly migrationNetwork: string | null;
  /** The peer's data port in that network, as `HOST:PORT`. */
  readonly migrationAddress: string | null;
  readonly connected: boolean;
  readonly streams: number;
  readonly mode: LinkMode;
  /** The network type that the operator set this link to be tuned for, or `auto` to detect it. */
  readonly modePolicy: LinkMode | 'auto';
  /** The last change of the network type that the link is tuned for; null if there was none. */
  readonly modeChange: LinkModeChange | null;
  /** The cipher for memory to and from the peer; null without a link. */
  readonly encryption: Cipher | 'off' | null;
  /** The transport that currently carries memory; null if no data connection is open. */
  readonly transport: 'tcp' | 'rdma' | null;
  /** The reason why some or all streams lack the requested RDMA, or null. */
  readonly transportFallback: string | null;
  readonly rdma: BulkRdmaCounters;
  /** The TCP congestion control that the kernel reports; null if no data connection is open. */
  readonly congestionControl: string | null;
  /** The link's current limit, in bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** Why the link is down or cannot carry memory; null while it is healthy. */
  readonly problem: Problem | null;
  readonly wireBytesSent: number;
  readonly wireBytesReceived: number;
  /** Chunks of pages that were retransmitted over another of the link's connections. */
  readonly chunksReinjected: number;
  /** Chunks that arrived damaged; each was sent again. */
  readonly chunksCorrupt: number;
  /** Frames that failed authentication, and replayed frames. Both indicate tampering on the wire. */
  readonly framesForged: number;
  readonly framesReplayed: number;
}

/** A migration to or from this host, running or ended. */
export interface MigrationStatus extends MigrationProgress {
  readonly guest: string;
  readonly from: string;
  readonly to: string;
  readonly side: 'source' | 'destination';
  /** Why the migration failed or its VM is paused, with a hint about what to do. */
  readonly error: Problem | null;
  readonly receipt: MigrationReceipt | null;
}

/**
 * An attempt to change a link's mode: the network type, such as datacenter or internet, that it is
 * tuned for. A duration is null if it could not be measured.
 */
export interface LinkModeChange {
  /** The change's sequence number on this link, from 1. */
  readonly number: number;
  readonly from: LinkMode;
  readonly to: LinkMode;
  readonly forced: boolean;
  readonly reason: string;
  /**
   * `inForce`: applied on this host, but not yet confirmed by the peer. It then becomes `agreed`,
   * or `rolledBack` on both hosts.
   */
  readonly outcome: 'inForce' | 'agreed' | 'rolledBack';
  /** Why the change was rolled back; null if it was not. */
  readonly problem: string | null;
  /**
   * The time from the first network measurement that favoured the new tuning mode until the
   * decision to switch. Null when an operator or the peer decided.
   */
  readonly detectedMs: number | null;
  /** The time from the decision until all new settings were applied on this host. */
  readonly appliedMs: number;
  /**
   * The time from applying the new settings until every connection of the link had delivered data
   * with them.
   */
  readonly effectiveMs: number | null;
  /** The longest gap between two chunks written on this host during the change. */
  readonly stallMs: number | null;
}

/** The code, message and hint of a {@link DwcpError}, as plain data. */
export interface Problem {
  readonly code: string;
  readonly message: string;
  readonly hint: string | null;
}

/** What `DwcpNode.events$` emits. */
export type NodeEvent =
  | { readonly type: 'peerUp' | 'peerDown'; readonly peer: string; readonly detail: string }
  | { readonly type: 'migration'; readonly status: MigrationStatus }
  /**
   * A change of the network type that a link is tuned for (its mode) was applied, was confirmed by
   * the peer, took effect, or was rolled back.
   */
  | { readonly type: 'linkMode'; readonly peer: string; readonly change: LinkModeChange }
  /**
   * A VM appeared, or its state, process, epoch or migration changed. `status` is null when the VM
   * left this host or exited.
   */
  | { readonly type: 'guest'; readonly guest: string; readonly status: GuestStatus | null }
  /**
   * This host applied an ownership change, possibly while replaying the log at startup. `owner` is
   * null when the VM no longer has one.
   */
  | { readonly type: 'owner'; readonly vm: string; readonly owner: VmOwner | null }
  /** `leader` is null while the cluster has no leader. */
  | { readonly type: 'leader'; readonly leader: string | null; readonly term: number }
  /** A host of the cluster became unreachable, or reachable again. */
  | { readonly type: 'member'; readonly host: string; readonly health: HostHealth }
  /**
   * A version of the data that host `origin` shares as `name` has fully arrived and can be read.
   */
  | { readonly type: 'state'; readonly origin: string; readonly name: string }
  | { readonly type: 'fault'; readonly error: DwcpError }
  /** The identity files were reloaded: all of them, or only the revocation files. */
  | { readonly type: 'identity'; readonly read: 'all' | 'revoked' }
  /** The node stopped itself because it must not continue. This is the last event. */
  | { readonly type: 'halted'; readonly error: DwcpError };
