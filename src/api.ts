/** The public interface of a running node, as `startNode` in `src/index.ts` returns it. */
import type { Logger } from 'pino';
import type { Observable } from 'rxjs';
import type { ContentCacheCounters, ContentCacheOptions } from './ports/content-cache.ts';
import type { Cipher } from './ports/encryption.ts';
import type { GroupChange, GroupMember, HostHealth } from './ports/group/group.ts';
import type { GroupView } from './ports/group/ownership.ts';
import type { SharedState } from './ports/group/shared-state.ts';
import type {
  GuestHandle,
  GuestKind,
  MemoryRoad,
  QemuBinary,
  TransferProgress,
  WorkloadReport,
} from './ports/hypervisor.ts';
import type { LinkMode } from './ports/link-mode.ts';
import type { MigrateOptions, MoveCheck } from './ports/move.ts';
import type { HostLimits, Placement } from './ports/placement.ts';
import type { BulkRdmaCounters } from './ports/rdma.ts';
import type { Flags } from './ports/rollout.ts';
import type { CongestionControl, HostPort, PageClasses } from './ports/transport.ts';
import type { Fencing, Vms } from './ports/vms.ts';
import type { DwcpError } from './util/errors.ts';
import type { CallOptions } from './util/open-calls.ts';

export type { ContentCacheCounters, ContentCacheOptions } from './ports/content-cache.ts';
export type { Cipher } from './ports/encryption.ts';
export type { GroupChange, GroupMember, HostHealth } from './ports/group/group.ts';
export type { GroupView } from './ports/group/ownership.ts';
export type { GuestHandle, QemuBinary } from './ports/hypervisor.ts';
export type { LinkMode } from './ports/link-mode.ts';
export type { MigrateOptions, MoveCheck } from './ports/move.ts';
export type * from './ports/placement.ts';
export type * from './ports/vms.ts';
export type { CallOptions } from './util/open-calls.ts';

/** `startNode(options): Promise<DwcpNode>` rejects with a coded error; nothing is left behind then. */
export interface StartNodeOptions {
  readonly id: string;
  /** Port 0 lets the kernel choose; `DwcpNode.address` has the chosen port. */
  readonly listen: HostPort;
  /** Bulk streams of peers arrive here, on the host of `listen`; default 0, chosen by the kernel. */
  readonly bulkPort?: number;
  readonly peers: readonly PeerAddress[];
  /** Locked while the node runs; one data directory belongs to one node. */
  readonly dataDir: string;
  readonly identity: IdentityFiles;
  /** The labels that VMs may require of their host, such as `site` and `rack`. */
  readonly labels?: Readonly<Record<string, string>>;
  /** The resources of this host that plans may use. Default: all. */
  readonly placement?: Partial<HostLimits>;
  /** Lets this host restart the defined VMs of dead hosts; default: nothing restarts by itself. */
  readonly fencing?: Partial<Fencing>;
  /**
   * The group whose majority decides which host runs which VM. All founders list the same `voters`; absent or empty
   * means this node and all its peers. A node missing from `voters` joins their group without a vote. A node that
   * already has a group stays in that group: see {@link DwcpNode.changeGroup}.
   */
  readonly group?: {
    readonly voters: readonly string[];
    /** Founds nothing, and belongs to no group until {@link DwcpNode.joinGroup} names one of its hosts. Default false. */
    readonly join?: boolean;
    /**
     * The leader's silence after which a host stands for election, randomised up to double. Default 150. Hosts that
     * stall for longer need a higher value. All hosts need the same value.
     */
    readonly electionMs?: number;
    /**
     * The initial consensus engine. `raft`, the default, trusts every host. `pbft` needs four or more hosts, which need
     * not trust each other.
     */
    readonly consensus?: 'raft' | 'pbft';
    /** With `none` this host changes its group to `pbft` as soon as it can, and consents to no way back. Default `all`. */
    readonly trust?: 'all' | 'none';
    /** This host moves no VM to a host with so many fresh suspicions, or to a convicted host. Default 0: no quarantine. */
    readonly quarantineAt?: number;
  };
  /** The mode of links that no operator pinned. `auto`, the default, starts as `datacenter` and follows measurements. */
  readonly linkMode?: LinkMode | 'auto';
  /** The thresholds and rate limits for mode changes under `auto`. */
  readonly linkModeRules?: Partial<LinkModeRules>;
  /** Bulk streams per link, 1 to 512. `auto`, the default, adds streams while they help, within the mode's bounds. */
  readonly streams?: number | 'auto';
  /** The TCP congestion control. `auto`, the default, follows the link's mode. */
  readonly congestionControl?: CongestionControl | 'auto';
  /** Page bytes per chunk, 16 KiB to 16 MiB. `auto`, the default, follows the link's mode. */
  readonly chunkBytes?: number | 'auto';
  /**
   * The transport for memory. `auto`, the default, uses RDMA where both hosts have a device. `rdma` also reports why
   * RDMA is unavailable. `tcp` never uses RDMA.
   */
  readonly transport?: 'auto' | 'tcp' | 'rdma';
  /** With `rdma`: refuses to start without a device, and a peer that offers none. Default false: falls back to TCP. */
  readonly requireTransport?: boolean;
  /** Unacknowledged bytes per link; default 32 MiB. */
  readonly windowBytes?: number;
  /** The limit on incoming plus outgoing moves; default 4. Up to 1000 more wait; beyond that, `ERR_DWCP_LIMIT`. */
  readonly maxConcurrentMigrations?: number;
  /**
   * How long a move from here waits for a broken link while its guest runs, at most an hour; default 5
   * minutes. 0 gives up at once. Once the guest is stopped, the downtime it may have is the limit.
   */
  readonly resumeGraceMs?: number;
  /**
   * `off` trusts the network to every peer that does not set `trustedNetwork`: memory travels unencrypted, with a
   * checksum. Default `on`. A link is encrypted if either side wants encryption.
   */
  readonly encryption?: 'on' | 'off';
  /** Default `aes-128-gcm`; the longer of both sides' keys is taken. */
  readonly cipher?: Cipher;
  /** Bytes per second per link, for all migrations on it; default 0, unlimited. */
  readonly maxBandwidth?: number;
  /** The default for {@link MigrateOptions.allowPostcopy}. False when absent. */
  readonly allowPostcopy?: boolean;
  /** Bytes per second of a migration that names no limit of its own; default 0, unlimited. */
  readonly migrationBandwidth?: number;
  /** The CPU limit for sending, in percent of one core; default 0, unlimited. */
  readonly maxCpuPercent?: number;
  /**
   * The memory of guests under KVM may move past QEMU's stream, which is unproven there; default false. `npm run test:kvm`
   * tries it on a host.
   */
  readonly directUnderKvm?: boolean;
  /** Runs incoming QEMU guests; default `qemu-system-x86_64` on the PATH. */
  readonly qemu?: QemuBinary;
  /** A disk cache of pages, so that peers need not resend pages that this host has seen; default none. */
  readonly contentCache?: ContentCacheOptions;
  readonly logger?: Logger;
  /** The handler for a failed assertion, which is a bug in dwcp. The default logs the error and exits with 70. */
  readonly onFatal?: (error: unknown) => void;
}

/** Below `nearMs` and at `wideBytesPerSec` or more is a datacenter; above `farMs` or below the rate the internet. */
export interface LinkModeRules {
  /** Default 10. */
  readonly nearMs: number;
  /** Default 50. */
  readonly farMs: number;
  /** Default 125e6, 1 Gbit/s. */
  readonly wideBytesPerSec: number;
  /** The share by which a threshold must be passed to leave a mode; default 0.2. */
  readonly hysteresis: number;
  /** Share of the samples that must agree; default 0.7. */
  readonly confidence: number;
  /** Samples per judgement; default 10. */
  readonly samples: number;
  /** A chosen mode lasts at least so long; default 60000. */
  readonly minStayMs: number;
  /** The pause after a change, even a failed change; default 30000. */
  readonly coolDownMs: number;
  /** The limit on automatic changes; default 2. */
  readonly maxPerMinute: number;
}

export const NODE_DEFAULTS: {
  readonly linkMode: LinkMode | 'auto';
  readonly streams: number | 'auto';
  readonly chunkBytes: number | 'auto';
  readonly windowBytes: number;
  readonly maxConcurrentMigrations: number;
  readonly resumeGraceMs: number;
  readonly electionMs: number;
} = {
  linkMode: 'auto',
  streams: 'auto',
  chunkBytes: 'auto',
  windowBytes: 32 * 2 ** 20,
  maxConcurrentMigrations: 4,
  resumeGraceMs: 300_000,
  electionMs: 150,
};

/** The bounds of `group.electionMs`. */
export const ELECTION_MS: { readonly min: number; readonly max: number } = { min: 50, max: 60_000 };

export interface PeerAddress extends HostPort {
  readonly id: string;
  /** True accepts that guest memory is readable on the wire to this peer. When absent, `encryption` decides. */
  readonly trustedNetwork?: boolean | undefined;
}

export interface IdentityFiles {
  readonly certFile: string;
  readonly keyFile: string;
  readonly caFile: string;
  /** Node ids and certificate serial numbers that are refused, one per line; absent: none are. */
  readonly revokedFile?: string | undefined;
  /** The authority's own list of revoked certificates, X.509 in PEM; absent: none is asked for. */
  readonly crlFile?: string | undefined;
}

export interface DwcpNode extends AsyncDisposable {
  readonly id: string;
  readonly address: { readonly controlPort: number; readonly bulkPort: number };
  /** Resolves once the group has a leader, and each peer is connected or says in `problem` why not. */
  ready(options?: CallOptions): Promise<void>;
  /** Starts managing a guest of this host; resolves with its name. */
  adopt(guest: GuestHandle, options?: CallOptions): Promise<string>;
  /** Stops managing a guest, so that another program can. The guest keeps running, and its name becomes free. */
  release(guestName: string): Promise<void>;
  guests(): readonly GuestStatus[];
  peers(): readonly PeerStatus[];
  group(): GroupView;
  /** Bytes by name that one host hands to others. */
  readonly state: SharedState;
  /** The hosts of the group, sorted, as far as this host has applied its log. */
  groupMembers(): readonly GroupMember[];
  /**
   * Changes the group's members or voters; resolves once the change is in force. Rejects with `ERR_DWCP_NO_QUORUM` if
   * the group would lose its majority, and with `ERR_DWCP_GUEST_STATE` if a VM needs the departing host.
   * Under `pbft` the call is this host's consent, and rejects with `ERR_DWCP_CONSENT` while more voters have to give theirs.
   */
  changeGroup(change: GroupChange): Promise<readonly GroupMember[]>;
  /** Joins a group through the listening `address` of any member. The node must have been started with `group.join`. */
  joinGroup(address: HostPort): Promise<readonly GroupMember[]>;
  /** Warnings for the operator: certificates and revocation lists that expire within days. */
  warnings(): readonly string[];
  /** The content cache's counters. Null without a cache. */
  contentCache(): ContentCacheCounters | null;
  /** The owner of every VM in the group, as far as this host has applied the log. */
  owners(): readonly VmOwner[];
  /** Starts a move. An aborted signal or a time-out cancels the move, if that is still possible. */
  migrate(guestName: string, options: MigrateOptions & CallOptions): MigrationSession;
  /** A dry run of `migrate`: rejects with the error that would refuse the move, and changes nothing. */
  checkMove(guestName: string, options: MigrateOptions & CallOptions): Promise<MoveCheck>;
  migrations(): readonly MigrationStatus[];
  cancel(migrationId: string, options?: CallOptions): Promise<void>;
  /** Makes this host the guest's owner in the log, on the operator's word that the old owner is dead or fenced. */
  claim(guestName: string, operator: string, options?: CallOptions): Promise<ClaimReceipt>;
  /** One bucket per link, for every migration on it; 0 is unlimited. */
  setMaxBandwidth(peer: string, bytesPerSec: number): void;
  /** Pins a link's mode, or lets the mode follow measurements. Resolves once the setting is durable. */
  setLinkMode(peer: string, policy: LinkMode | 'auto', options?: CallOptions): Promise<void>;
  /**
   * Limits an outgoing migration at once; 0 lifts the limit. Migrations on a link share its
   * bucket, so the lowest of their limits and the link's own counts for all of them.
   */
  setMigrationBandwidth(
    migrationId: string,
    bytesPerSec: number,
    options?: CallOptions,
  ): Promise<void>;
  /** Where VMs could run, and plans that take them there. */
  readonly placement: Placement;
  /** Features that can be switched, and their roll-outs. */
  readonly flags: Flags;
  /** VMs that any host of the group can start by name. */
  readonly vms: Vms;
  readonly events$: Observable<NodeEvent>;
  /**
   * Rereads the identity files. New connections use the new identity. Open connections continue, unless their peer
   * is now revoked. Throws, and changes nothing, when a file is invalid. The revocation files are also reread
   * whenever they change; an error in them is then reported as a `fault` event.
   */
  reloadIdentity(): void;
  /** Pending calls end with `ERR_DWCP_CLOSED`. Guests keep running, and moves continue at the next start. */
  stop(): Promise<void>;
}

export interface MigrationSession {
  readonly id: string;
  readonly progress$: Observable<MigrationProgress>;
  /** Rejects with a coded error; the guest is where receipt or error says. */
  readonly done: Promise<MigrationReceipt>;
  cancel(): void;
}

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
  /** Null when nothing was compared: `verify` was off, post-copy began, or only a longer stop would have allowed it. */
  readonly verified: boolean | null;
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
  /** Every block was compared, and is equal; null when not all were compared. */
  readonly verified: boolean | null;
}

export interface VmOwner {
  readonly vm: string;
  readonly owner: string;
  readonly epoch: number;
  /** The destination of the VM's current move, or null. */
  readonly movingTo: string | null;
}

export interface ClaimReceipt {
  readonly guest: string;
  readonly epoch: number;
  /** A frozen copy was here and runs again. False: this host owns a guest that it must start anew. */
  readonly resumed: boolean;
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
