/**
 * Creates the handshake for each connection to one peer, and checks with the `LinkAdmissionGuard`
 * that the peer belongs to this cluster.
 */

import { DEFAULT_CIPHER } from '../../ports/encryption.ts';
import { ENCRYPTION_FEATURES, requiredFeaturesFor } from '../../protocols/link/encryption.ts';
import {
  type AdvertisedAddresses,
  type LinkAgreement,
  LinkHandshake,
} from '../../protocols/link/handshake.ts';
import { KEY_RANDOM_BYTES } from '../../protocols/link/link-keys.ts';
import type { NetworkOffer } from '../../protocols/link/network-path.ts';
import type { DwcpError } from '../../util/errors.ts';
import { contentCacheFeatures } from './content.ts';
import type { MigrationNetwork } from './migration-network.ts';
import type { LinksOptions, PeerOptions } from './options.ts';
import { rdmaFeatures, requiredRdmaFeatures } from './rdma.ts';

export interface LinkOptions {
  readonly links: LinksOptions;
  readonly peer: PeerOptions;
  readonly incarnation: Uint8Array;
  readonly advertised: AdvertisedAddresses;
  readonly migrationNetwork: MigrationNetwork;
}

export class LinkHandshakeFactory {
  readonly #options: LinkOptions;
  #lastPeerIncarnation: Uint8Array | null = null;

  constructor(options: LinkOptions) {
    this.#options = options;
  }

  newHandshake(peer: PeerOptions, network: NetworkOffer): LinkHandshake {
    const { links, incarnation, advertised } = this.#options;
    const { rdma = null } = links;
    return new LinkHandshake({
      nodeId: links.nodeId,
      peer: peer.id,
      incarnation,
      features: [
        ...ENCRYPTION_FEATURES,
        ...contentCacheFeatures(links.bulk),
        ...rdmaFeatures(rdma),
      ],
      lastPeerIncarnation: this.#lastPeerIncarnation,
      requiredFeatures: [
        ...requiredFeaturesFor(peer.encryptionPolicy ?? DEFAULT_CIPHER),
        ...requiredRdmaFeatures(rdma),
      ],
      keyRandom: links.random.bytes(KEY_RANDOM_BYTES),
      advertised,
      network,
      introduction: links.guard?.introduction(peer.id),
      checkIntroduction: (introduction) => {
        links.guard?.onIntroduction(peer.id, introduction);
        return this.checkPeerRefusal();
      },
    });
  }

  /** Remembers the peer's process, so that the next handshake can tell whether it restarted. */
  recordPeerIncarnation({ peerIncarnation }: LinkAgreement): void {
    this.#lastPeerIncarnation = peerIncarnation;
  }

  /** Why this peer must be rejected, or null. */
  checkPeerRefusal(): DwcpError | null {
    const { links, peer } = this.#options;
    return links.guard?.refusalOf(peer.id) ?? null;
  }
}
