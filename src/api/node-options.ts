/** The options of `startNode`, with their defaults. */

import type { Logger } from 'pino';
import type { ContentCacheOptions } from '../ports/content-cache.ts';
import type { Cipher } from '../ports/encryption.ts';
import type { LibvirtSettings } from '../ports/libvirt/daemon.ts';
import type { LinkMode } from '../ports/link-mode.ts';
import type { HostLimits } from '../ports/placement.ts';
import type { ShutdownSettings } from '../ports/shutdown.ts';
import type { CongestionControl, DialledAddress, HostPort } from '../ports/transport.ts';
import type { NetworkSettings, QemuBinary } from '../ports/vmm/host.ts';
import type { Fencing } from '../ports/vms.ts';
import type { ActorDefinition } from './actor-definition.ts';

/**
 * The options of `startNode`. If it fails, it rejects with a `DwcpError` and leaves nothing
 * running. An option that is also one of the cluster's {@link Settings} overrides it on this host.
 */
export interface StartNodeOptions {
  /** This host's name, as in its certificate. */
  readonly id: string;
  /** Port 0 lets the kernel choose; `DwcpNode.address` has the chosen port. */
  readonly listen: HostPort;
  /**
   * The TCP port on which peers connect to transfer VM memory and disks, at the address of
   * `listen`. Default 0: the kernel chooses.
   */
  readonly bulkPort?: number;
  /** Where the other hosts reach `listen`, as behind NAT. Default: its own address and port. */
  readonly advertise?: DialledAddress | undefined;
  /** The port at the address of `advertise` that leads to `bulkPort`. Default: the same number. */
  readonly advertiseBulkPort?: number | undefined;
  /** The other hosts to connect to. */
  readonly peers: readonly PeerAddress[];
  /** The directory for the node's durable state. It is locked while the node runs. */
  readonly dataDir: string;
  readonly identity: IdentityFiles;
  /** The embedder's actors, from `defineActor`, that run on this node. */
  readonly actors?: readonly ActorDefinition<unknown, unknown, unknown>[];
  /** The labels that VMs may require of their host, such as `site` and `rack`. */
  readonly labels?: Readonly<Record<string, string>>;
  /** The resources of this host that plans may use. Default: all. */
  readonly placement?: Partial<HostLimits>;
  /**
   * How many times its memory this host may promise to VMs, from 1 (the default) to 100. If they then
   * use more than it has, the kernel swaps or kills one.
   */
  readonly memoryOvercommit?: number;
  /**
   * Enables failover: this host may fence a dead host and restart its defined VMs. Default: no
   * automatic failover.
   */
  readonly fencing?: Partial<Fencing>;
  /** What {@link Maintenance.prepareShutdown} does. Default: each guest gets 300 s to shut down. */
  readonly shutdown?: Partial<ShutdownSettings>;
  /**
   * The cluster, whose quorum decides which host runs which VM. All initial voters must list the
   * same `voters`; absent or empty means this node and all its peers. A node that is not in
   * `voters` joins as a non-voter. A node that already belongs to a cluster stays in it: see {@link
   * DwcpNode.changeGroup}.
   */
  readonly group?: {
    readonly voters: readonly string[];
    /**
     * Do not bootstrap a cluster, and wait for {@link DwcpNode.joinGroup} instead. Default false.
     */
    readonly join?: boolean;
    /**
     * The election timeout in milliseconds, randomised up to double. Default 1000. Raise it if hosts
     * stall for longer. All hosts need the same value.
     */
    readonly electionMs?: number;
    /**
     * The initial consensus engine. `raft`, the default, trusts every host. `pbft` needs four or more hosts, which need
     * not trust each other.
     */
    readonly consensus?: 'raft' | 'pbft';
    /**
     * With `none` this host switches its cluster to `pbft` as soon as it can, and never consents to
     * switching back to `raft`. Default `all`.
     */
    readonly trust?: 'all' | 'none';
    /**
     * This host migrates no VM to a host whose suspicion score reaches this value, or that is
     * proven to have misbehaved. Default 0: no quarantine.
     */
    readonly quarantineAt?: number;
  };
  /**
   * The tuning preset for links whose mode no operator has set. `auto`, the default, starts as
   * `datacenter` and then adapts to the measured latency and bandwidth.
   */
  readonly linkMode?: LinkMode | 'auto';
  /** The thresholds and rate limits for mode changes under `auto`. */
  readonly linkModeRules?: Partial<LinkModeRules>;
  /**
   * Parallel data connections per peer, 1 to 512. `auto`, the default, adds connections while they
   * raise the throughput, within the bounds of the link's mode.
   */
  readonly streams?: number | 'auto';
  /**
   * The TCP congestion control algorithm. `auto`, the default, takes it from the link's tuning
   * preset (see `linkMode`).
   */
  readonly congestionControl?: CongestionControl | 'auto';
  /**
   * How many bytes of pages are sent together as one chunk, 16 KiB to 16 MiB. `auto`, the default,
   * takes the size from the link's tuning preset (see `linkMode`).
   */
  readonly chunkBytes?: number | 'auto';
  /**
   * The transport for memory. `auto`, the default, uses RDMA where both hosts have a device. `rdma` also reports why
   * RDMA is unavailable. `tcp` never uses RDMA.
   */
  readonly transport?: 'auto' | 'tcp' | 'rdma';
  /**
   * With `rdma`: refuse to start without an RDMA device, and refuse peers that have none. Default
   * false: fall back to TCP.
   */
  readonly requireTransport?: boolean;
  /**
   * The most threads that send and receive memory, 1 to 64, for all links together. As many again
   * may compress it. `auto`, the default, is one per core up to 4, and half the cores up to 16.
   */
  readonly threads?: number | 'auto';
  /** The maximum of unacknowledged bytes per link; default 32 MiB. */
  readonly windowBytes?: number;
  /**
   * The limit on concurrent migrations, incoming plus outgoing; default 4. Up to 1000 more are
   * queued, and further ones fail with `ERR_DWCP_LIMIT`.
   */
  readonly maxConcurrentMigrations?: number | undefined;
  /**
   * How long an outgoing migration waits for a broken link to reconnect while its VM runs. Default
   * 5 minutes, at most an hour; 0 fails immediately. Once the VM is paused, the downtime limit
   * applies instead.
   */
  readonly resumeGraceMs?: number | undefined;
  /**
   * With `off`, memory travels with a checksum but unencrypted to every peer that has no
   * `trustedNetwork` setting of its own. Default `on`. A link is encrypted if either side wants
   * encryption.
   */
  readonly encryption?: 'on' | 'off';
  /** Default `aes-128-gcm`. If the two hosts differ, the cipher with the longer key is used. */
  readonly cipher?: Cipher;
  /** Bytes per second per link, for all migrations on it; default 0, unlimited. */
  readonly maxBandwidth?: number;
  /** The default for {@link MigrateOptions.throttlePercentMax}. 99 when absent. */
  readonly throttlePercentMax?: number | undefined;
  /** The default for {@link MigrateOptions.allowPostcopy}. False when absent. */
  readonly allowPostcopy?: boolean | undefined;
  /** The default bandwidth limit of a migration, in bytes per second; default 0, unlimited. */
  readonly migrationBandwidth?: number | undefined;
  /** The subnet that carries memory, disks and streams, such as `10.1.0.0/24`. With `off`, this host's links use the ordinary addresses. */
  readonly migrationNetwork?: string | undefined;
  /** The CPU limit for sending, in percent of one core; default 0, unlimited. */
  readonly maxCpuPercent?: number;
  /**
   * Whether dwcp may copy the shared RAM of VMs under KVM itself (the direct path); default true.
   * With false their memory goes through QEMU's migration stream.
   */
  readonly directUnderKvm?: boolean;
  /**
   * Whether a migration from or to this host may have the destination read memory pages from the
   * VM's disks, when that is faster than sending them; default true.
   */
  readonly diskReferences?: boolean;
  /**
   * Whether VMs that migrate between this host and another, within minutes of each other, send their
   * equal pages only once; default true. A migration's duration can then show that two VMs have equal pages.
   */
  readonly sharePages?: boolean;
  /** The QEMU binary for incoming VMs; default `qemu-system-x86_64` on the PATH. */
  readonly qemu?: QemuBinary;
  /** The libvirtd whose domains this host manages; default: the one at libvirt's usual socket. */
  readonly libvirt?: LibvirtSettings | undefined;
  /** The socket of this host's guard, which protected VMs need; default `/run/dwcp-guard/socket`. */
  readonly guardSocket?: string;
  /** The interfaces that defined and incoming VMs may use (default: all), and the network hook. */
  readonly network?: Partial<NetworkSettings>;
  /** A disk cache of pages, so that peers need not resend pages that this host has seen; default none. */
  readonly contentCache?: ContentCacheOptions;
  readonly logger?: Logger;
  /** The handler for a failed assertion, which is a bug in dwcp. The default logs the error and exits with 70. */
  readonly onFatal?: (error: unknown) => void;
}

/**
 * How `auto` chooses a link's mode. A link is `datacenter` if its round-trip time is below `nearMs`
 * and its bandwidth is at least `wideBytesPerSec`. It is `internet` if its round-trip time is above
 * `farMs` or its bandwidth is below `wideBytesPerSec`.
 */
export interface LinkModeRules {
  /**
   * A link gets the `datacenter` tuning preset only if its round-trip time is below this; default
   * 10.
   */
  readonly nearMs: number;
  /** A link whose round-trip time is above this gets the `internet` tuning preset; default 50. */
  readonly farMs: number;
  /**
   * A link with less bandwidth than this gets the `internet` tuning preset; default 125e6, which is
   * 1 Gbit/s.
   */
  readonly wideBytesPerSec: number;
  /**
   * A link leaves its tuning preset only when a measurement is beyond a threshold by this fraction
   * of the threshold; default 0.2.
   */
  readonly hysteresis: number;
  /**
   * The fraction of a link's measurements that must favour another tuning preset before the link
   * switches to it; default 0.7.
   */
  readonly confidence: number;
  /**
   * How many measurements of a link are considered when its tuning preset is chosen; default 10.
   */
  readonly samples: number;
  /**
   * The minimum time that a link keeps a tuning preset before it switches automatically; default
   * 60000.
   */
  readonly minStayMs: number;
  /** The minimum time after a mode change, even a failed one, before the next; default 30000. */
  readonly coolDownMs: number;
  /** The limit on automatic mode changes per minute; default 2. */
  readonly maxPerMinute: number;
}

export const NODE_DEFAULTS: {
  readonly linkMode: LinkMode | 'auto';
  readonly streams: number | 'auto';
  readonly chunkBytes: number | 'auto';
  readonly windowBytes: number;
  readonly electionMs: number;
} = {
  linkMode: 'auto',
  streams: 'auto',
  chunkBytes: 'auto',
  windowBytes: 32 * 2 ** 20,
  electionMs: 1000,
};

/** The bounds of `group.electionMs`. */
export const ELECTION_MS: { readonly min: number; readonly max: number } = { min: 50, max: 60_000 };

/** Another host, and the address on which it listens. */
export interface PeerAddress extends HostPort {
  readonly id: string;
  /**
   * True allows VM memory to travel unencrypted to this peer. When absent, `encryption` decides.
   */
  readonly trustedNetwork?: boolean | undefined;
}

/** The paths of this host's certificate, its private key and the CA's certificate, all in PEM. */
export interface IdentityFiles {
  readonly certFile: string;
  readonly keyFile: string;
  readonly caFile: string;
  /** A file of revoked node ids and certificate serial numbers, one per line. Optional. */
  readonly revokedFile?: string | undefined;
  /** The CA's certificate revocation list (X.509 CRL in PEM). Optional. */
  readonly crlFile?: string | undefined;
  /** Fetches fresh certificates and CRLs from the host that has the CA's key. Needs `crlFile`. */
  readonly renew?: boolean | undefined;
}
