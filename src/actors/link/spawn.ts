import type { Random } from '../../ports/random.ts';
import type {
  BulkTransport,
  CongestionControl,
  ControlTransport,
  HostPort,
} from '../../ports/transport.ts';
import type { ModeLimits, ModePolicy } from '../../protocols/link/mode-governor.ts';
import type { ModeThresholds } from '../../protocols/link/mode-judge.ts';
import type { SealingWish } from '../../protocols/link/sealing.ts';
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
  /** Absent or null: TCP carries everything. */
  readonly rdma?: RdmaPlan | null;
  readonly report: ActorRef<LinkReport>;
  readonly random: Random;
  /** Decisions of the links that nobody asked for. */
  readonly log?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /** A host of our authority that is no peer says where it listens; absent: such hosts are not heard. */
  readonly onCall?: (peer: string, address: HostPort) => void;
  /** Whether a host of the group has lived under the name `peer`, so that no newcomer may have that name. */
  readonly isNameTaken?: (peer: string) => boolean;
  /** A host without a link has dialled: the link that it is to get, or null. */
  readonly onDial?: (peer: string) => PeerOptions | null;
  /** Absent: every peer of our CA gets a link. */
  readonly guard?: LinkGuard;
  /** Called once: with the ports that were opened, or with why that failed. */
  readonly onListening: (outcome: Outcome<ListeningPorts>) => void;
}

/** Keeps links within one cluster. */
export interface LinkGuard {
  /** This host's, for its hello. */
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
  /** This side's wish for sealing frames to and from the peer; default `aes-128-gcm`. */
  readonly sealing?: SealingWish;
}

export interface ListeningPorts {
  readonly controlPort: number;
  readonly bulkPort: number;
}

/**
 * Starts the actors that connect this node to its peers: one `transport`, under it one `link` per
 * peer, under that one `stream` per bulk stream. Reports come to `options.report` as `LinkReport`.
 *
 * Takes over the bulk transport: stopping the returned actor closes every channel, stream and
 * listener. When `onListening` says that it failed, the actor has stopped by itself.
 */
export function spawnLinks(spawner: Spawner, options: LinksOptions): ActorRef<TransportMessage> {
  return spawner.spawn(transportActor(options));
}
