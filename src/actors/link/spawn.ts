import type { Random } from '../../ports/random.ts';
import type {
  BulkTransport,
  CongestionControl,
  ControlTransport,
  HostPort,
} from '../../ports/transport.ts';
import type { ModeLimits, ModePolicy } from '../../protocols/link/mode-governor.ts';
import type { ModeThresholds } from '../../protocols/link/mode-judge.ts';
import type { EncryptionPolicy } from '../../protocols/link/sealing.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import type { ActorRef, Spawner } from '../host/system.ts';
import type { RdmaPlan } from './rdma.ts';
import type { LinkReport } from './reports.ts';
import { type TransportMessage, transportActor } from './transport.ts';

/** The dependencies and settings of a node's links. */
export interface LinksOptions {
  readonly nodeId: string;
  readonly peers: readonly PeerOptions[];
  readonly control: ControlTransport;
  readonly bulk: BulkTransport;
  readonly controlListen: HostPort;
  readonly bulkListen: HostPort;
  /** Bulk streams per peer. `auto` adds streams while they help. */
  readonly streams: number | 'auto';
  readonly congestionControl: CongestionControl | 'auto';
  readonly windowBytes: number;
  readonly chunkBytes: number | 'auto';
  /** The mode of links that no operator pinned. */
  readonly mode: ModePolicy;
  readonly modeRules?: ModeRules;
  /** If absent or null, all traffic uses TCP. */
  readonly rdma?: RdmaPlan | null;
  readonly report: ActorRef<LinkReport>;
  readonly random: Random;
  /** Logs the decisions that links make on their own, such as mode changes. */
  readonly log?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /**
   * Called when a host certified by our CA, but not yet a peer, announces its address. If absent,
   * such calls are refused.
   */
  readonly onCall?: (peer: string, address: HostPort) => void;
  /**
   * Whether a cluster member has already run under the name `peer`, so a joining host may not use
   * it.
   */
  readonly isNameTaken?: (peer: string) => boolean;
  /**
   * Called when a host without a link dials us. Returns the options for a new link, or null to
   * refuse.
   */
  readonly onDial?: (peer: string) => PeerOptions | null;
  /** If absent, every peer certified by our CA gets a link. */
  readonly guard?: LinkGuard;
  /** Called once, with the ports that were opened or with the error. */
  readonly onListening: (outcome: Outcome<ListeningPorts>) => void;
}

/** Keeps links within one cluster. */
export interface LinkGuard {
  /** This host's encoded introduction, which is sent in its hello. */
  introduction(): Uint8Array;
  met(peer: string, introduction: Uint8Array): void;
  /** Asked for every message, because either host may learn its cluster's identity while the link is up. */
  refusalOf(peer: string): DwcpError | null;
}

/** The thresholds and rate limits for mode changes under `auto`. */
export interface ModeRules extends ModeThresholds, ModeLimits {}

export interface PeerOptions {
  readonly id: string;
  /** The address of the peer's control listener. */
  readonly address: HostPort;
  /** The cipher that this host wants for bulk frames with this peer. Defaults to `aes-128-gcm`. */
  readonly sealing?: EncryptionPolicy;
}

export interface ListeningPorts {
  readonly controlPort: number;
  readonly bulkPort: number;
}

/**
 * Starts the actors that connect this host to its peers: one `transport`, with one `link` child per
 * peer, each with one `stream` child per bulk stream. Events go to `options.report`.
 *
 * Takes ownership of the bulk transport: stopping the returned actor closes every channel, stream
 * and listener. If `onListening` reports a failure, the actor has already stopped.
 */
export function spawnLinks(spawner: Spawner, options: LinksOptions): ActorRef<TransportMessage> {
  return spawner.spawn(transportActor(options));
}
