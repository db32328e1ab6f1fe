/** The options of `startNode`, with their defaults. */
import type { Logger } from 'pino';
import type { ContentCacheOptions } from '../ports/content-cache.ts';
import type { Cipher } from '../ports/encryption.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import type { HostLimits } from '../ports/placement.ts';
import type { QemuBinary } from '../ports/qemu/host.ts';
import type { CongestionControl, HostPort } from '../ports/transport.ts';
import type { Fencing } from '../ports/vms.ts';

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
  /** VMs under KVM take the direct path (shared RAM); default true. With false they use QEMU's migration stream. */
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
