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

export class StreamRouting {
  /** The error of the last bulk stream that failed to join. */
  streamError: DwcpError | null = null;
  readonly #options: LinkOptions;
  readonly #bulk: BulkLink;
  readonly #streams: LinkStreams;
  #offers: NetworkOffers = { own: NO_NETWORK, peer: NO_NETWORK };
  #packetCheck: LargePacketCheck | null = null;

  constructor(options: LinkOptions, bulk: BulkLink, streams: LinkStreams) {
    this.#options = options;
    this.#bulk = bulk;
    this.#streams = streams;
  }

  /** This host's offer, if the setting or its address in that network has changed. */
  changedOwnOffer(nowUs: number): NetworkOffer | null {
    const own = this.#options.migrationNetwork.offer(nowUs);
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
    this.#packetCheck = path.type === 'migration' ? new LargePacketCheck(this.#bulk) : null;
    this.streamError = null;
    this.#streams.usePath(path, context);
    return path;
  }

  /** For a link that has streams. Returns its problem, if it has one even so. */
  checkPackets(context: LinkContext): DwcpError | null {
    const { path } = this.#streams;
    if (path?.type !== 'migration') return path?.type === 'none' ? path.error : null;
    this.#packetCheck?.step(context);
    const { id } = this.#options.peer;
    return this.#packetCheck?.areDropped ? largePacketsError(id, path.network) : null;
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
