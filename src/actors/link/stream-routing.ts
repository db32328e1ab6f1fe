/** Keeps a session's bulk streams on the right network, and says why they cannot carry data. */
import type { BulkLink } from '../../ports/transport.ts';
import {
  chooseNetworkPath,
  type NetworkOffer,
  type NetworkPath,
  NO_NETWORK,
} from '../../protocols/link/network-path.ts';
import type { DwcpError } from '../../util/errors.ts';
import { bulkPortUnreachableError, largePacketsError, noInboundBulkError } from './errors.ts';
import type { LinkOptions } from './handshake-factory.ts';
import { LargePacketCheck } from './large-packets.ts';
import type { LinkContext } from './messages.ts';
import type { LinkStreams } from './streams.ts';

/** What each host has last told the other about its migration network. */
export interface NetworkOffers {
  readonly own: NetworkOffer;
  readonly peer: NetworkOffer;
}

export interface SessionEnd {
  readonly droppedLargePackets: boolean;
}

export class StreamRouting {
  /** The error of the last bulk stream that failed to join. */
  streamError: DwcpError | null = null;
  readonly #options: LinkOptions;
  readonly #bulk: BulkLink;
  readonly #streams: LinkStreams;
  #offers: NetworkOffers = { own: NO_NETWORK, peer: NO_NETWORK };
  readonly #lastSession: SessionEnd | null;
  #packetCheck: LargePacketCheck | null = null;

  /** `lastSession` is null unless the link has broken although neither agent restarted. */
  constructor(
    options: LinkOptions,
    bulk: BulkLink,
    streams: LinkStreams,
    lastSession: SessionEnd | null,
  ) {
    this.#lastSession = lastSession;
    this.#options = options;
    this.#bulk = bulk;
    this.#streams = streams;
  }

  /** This host's offer, if the setting or its address in that network has changed. */
  changedOwnOffer(nowUs: number): NetworkOffer | null {
    const own = this.#options.migrationNetwork.offer(nowUs);
    if (own === this.#offers.own) return null;
    return JSON.stringify(own) === JSON.stringify(this.#offers.own) ? null : own;
  }

  /** Returns the path if the streams begin again on it. */
  update(changes: Partial<NetworkOffers>, context: LinkContext): NetworkPath | null {
    this.#offers = { ...this.#offers, ...changes };
    const path = chooseNetworkPath(
      { ...this.#offers.own, name: this.#options.links.nodeId },
      { ...this.#offers.peer, name: this.#options.peer.id },
    );
    if (path.type === 'control' && this.#streams.path?.type === 'control') return null;
    this.stopProbing();
    // On the control connection's network, a wrong MTU first shows as a link that breaks.
    const lastSession = path.type === 'control' ? this.#lastSession : null;
    this.#packetCheck =
      path.type === 'migration' || lastSession !== null
        ? new LargePacketCheck(this.#bulk, lastSession?.droppedLargePackets ?? false)
        : null;
    this.streamError = null;
    this.#streams.usePath(path, context);
    return path;
  }

  /** For a link that has streams. Returns its problem, if it has one even so. */
  checkPackets(context: LinkContext): DwcpError | null {
    const { path } = this.#streams;
    if (path?.type === 'none') return path.error;
    this.#packetCheck?.step(context);
    if (!this.#packetCheck?.areDropped) return null;
    const network = path?.type === 'migration' ? path.network : undefined;
    return largePacketsError(this.#options.peer.id, network);
  }

  /** Whether the control connection's own network does. */
  get dropsLargePackets(): boolean {
    return this.#streams.path?.type === 'control' && this.#packetCheck?.areDropped === true;
  }

  whyNoStream(): DwcpError {
    const { links, peer, advertised } = this.#options;
    const { path, peerAddress } = this.#streams;
    if (path?.type === 'none') return path.error;
    const migration = path?.type === 'migration' ? path : null;
    return links.nodeId < peer.id
      ? bulkPortUnreachableError(peer.id, peerAddress, migration?.network, this.streamError)
      : noInboundBulkError(peer.id, migration?.own ?? advertised.bulk, migration?.network);
  }

  stopProbing(): void {
    this.#packetCheck?.close();
  }
}
