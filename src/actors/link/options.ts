import type { Random } from '../../ports/random.ts';
import type {
  BulkTransport,
  CongestionControl,
  ControlTransport,
  HostPort,
} from '../../ports/transport.ts';
import type { EncryptionPolicy } from '../../protocols/link/encryption.ts';
import type { ModeThresholds } from '../../protocols/link/mode-classifier.ts';
import type { ModeChangeLimits, ModePolicy } from '../../protocols/link/mode-governor.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import type { ActorRef } from '../host/system.ts';
import type { MigrationNetworkOptions } from './migration-network.ts';
import type { RdmaPlan } from './rdma.ts';
import type { LinkReport } from './reports.ts';

/** The dependencies and settings of a node's links. */
export interface LinksOptions {
  readonly nodeId: string;
  readonly peers: readonly PeerOptions[];
  readonly control: ControlTransport;
  readonly bulk: BulkTransport;
  readonly controlListen: HostPort;
  readonly bulkListen: HostPort;
  /** What peers are told instead of the addresses and ports above. */
  readonly advertise?: {
    readonly host?: string | undefined;
    readonly port?: number | undefined;
    readonly bulkPort?: number | undefined;
  };
  /** If absent, bulk streams always use the addresses above. */
  readonly migrationNetwork?: MigrationNetworkOptions;
  /** Bulk streams per peer. `auto` adds streams while they help. */
  readonly streams: number | 'auto';
  readonly congestionControl: CongestionControl | 'auto';
  readonly windowBytes: number;
  readonly chunkBytes: number | 'auto';
  /** The tuning mode for links on which an operator has not set one. */
  readonly mode: ModePolicy;
  readonly modeRules?: ModeRules;
  /** If absent or null, all traffic uses TCP. */
  readonly rdma?: RdmaPlan | null;
  /** For a program that has no use for a link without bulk streams: it is not up until one joins. */
  readonly needsBulkStream?: boolean;
  readonly report: ActorRef<LinkReport>;
  readonly random: Random;
  /** Logs the decisions that links make on their own, such as mode changes. */
  readonly log?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /**
   * Called when a host certified by our CA announces its address. With `onlyIfKnown`, it does not ask
   * to become a peer. If absent, this host neither makes nor takes such calls.
   */
  readonly onAddressAnnounced?: (peer: string, address: HostPort, onlyIfKnown: boolean) => void;
  /** Whether a host that is called may not know this one yet, and should accept it anyway. */
  readonly mayBeUnknown?: () => boolean;
  /**
   * Whether the name `peer` is already used by a cluster member. A joining host with that name is
   * refused.
   */
  readonly isNameTaken?: (peer: string) => boolean;
  /**
   * Called when a host without a link dials us. Returns the options for a new link, or null to
   * refuse.
   */
  readonly onUnlinkedPeerDial?: (peer: string) => PeerOptions | null;
  /** If absent, every peer certified by our CA gets a link. */
  readonly guard?: LinkAdmissionGuard;
  /** Called once, with the ports that were opened or with the error. */
  readonly onListening: (outcome: Outcome<ListeningPorts>) => void;
}

/** Decides which peers may have a link, so that hosts of different clusters never connect. */
export interface LinkAdmissionGuard {
  /** The bytes that tell a peer, during the link handshake, which cluster this host belongs to. */
  introduction(peer: string): Uint8Array;
  onIntroduction(peer: string, introduction: Uint8Array): void;
  /**
   * Why `peer` must be disconnected, or null. It is called for every message, because either host
   * may learn its cluster's identity only after the link is up.
   */
  refusalOf(peer: string): DwcpError | null;
}

/** The thresholds and rate limits that apply when a link chooses its tuning mode automatically. */
export interface ModeRules extends ModeThresholds, ModeChangeLimits {}

export interface PeerOptions {
  readonly id: string;
  /** The address of the peer's control listener. */
  readonly address: HostPort;
  /** The cipher that this host wants for bulk frames with this peer. Defaults to `aes-128-gcm`. */
  readonly encryptionPolicy?: EncryptionPolicy;
}

export interface ListeningPorts {
  readonly controlPort: number;
  readonly bulkPort: number;
}
