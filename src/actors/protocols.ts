/**
 * The protocols between hosts other than links, migrations and consensus. To add one, write a pure
 * core, an actor and a `.proto` file, and add a line to `BASE_PROTOCOLS` in `assembly/spawn.ts`.
 */
import type { Clock } from '../ports/clock.ts';
import type { HostFigures } from '../ports/group/host-record.ts';
import type { HostSigner } from '../ports/group/host-signer.ts';
import type { Ownership } from '../ports/group/ownership.ts';
import type { Random } from '../ports/random.ts';
import type { AppliedLog } from './consensus/applied-log.ts';
import type { ActorHost, ActorRef } from './host/system.ts';
import type { PeerEvent } from './router.ts';
import type { NodeView } from './view/view.ts';

export interface PeerProtocol {
  /**
   * The first segment of the destination path in this protocol's messages, by which they are routed
   * to its actor.
   */
  readonly routePrefix: string;
  /**
   * Starts the protocol's actor. Messages from peers are dropped while its mailbox is full, so the
   * protocol must retransmit.
   */
  readonly spawn: (host: ActorHost, dependencies: ProtocolDependencies) => ActorRef<PeerEvent>;
}

/** The services that the node provides to a protocol. */
export interface ProtocolDependencies {
  readonly self: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly ownership: Ownership;
  readonly applied: Pick<AppliedLog, 'machine' | 'entryListeners' | 'status'>;
  readonly view: NodeView;
  readonly hostSigner: HostSigner;
  readonly labels: Readonly<Record<string, string>>;
  readonly figures: () => HostFigures;
  /** The configured limit on the memory of this host's VMs; 0 or absent is none. */
  readonly memoryLimitBytes?: number | undefined;
  readonly group: ProtocolClusterView;
  readonly log: (fields: Readonly<Record<string, unknown>>, message: string) => void;
  /**
   * Sends a message of the protocol's own `.proto` file. It is dropped if the link to `peer` is
   * down.
   */
  readonly send: (peer: string, body: Uint8Array) => void;
}

/** A protocol's view of the cluster's hosts, as recorded in the replicated log. */
export interface ProtocolClusterView {
  /** How often this host's agent has started. The count is stored durably. */
  readonly bootCount: number;
  /** Empty until this host knows its cluster. */
  readonly hosts: () => readonly string[];
  readonly onHostsChanged: (listener: () => void) => void;
  /** Names the hosts to which this host must always keep a link. */
  readonly setNeighbours: (hosts: readonly string[]) => void;
  /** False if neither the options nor the log name `host`, once this host has caught up. */
  readonly mayBeMember: (host: string) => boolean;
  /** Opens the link to `peer`, or keeps it open for a few more seconds. */
  readonly needLink: (peer: string) => void;
  /** Raises the local suspicion score of `host`, without reporting it to other hosts. */
  readonly suspect: (host: string, reason: string) => void;
}
