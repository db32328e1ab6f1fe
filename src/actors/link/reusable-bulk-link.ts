/**
 * Holds the bulk link (the data streams and their transfers) to one peer. It is kept when the
 * control connection is re-established, unless the peer restarted, so that transfers continue.
 */

import type { BulkKeys, BulkLink, ControlChannel } from '../../ports/transport.ts';
import { equalBytesConstantTime, type LinkAgreement } from '../../protocols/link/handshake.ts';
import { wipeSecrets } from '../../protocols/link/link-keys.ts';
import { sessionKeys } from './encryption.ts';
import type { LinkModeController } from './modes.ts';
import type { LinksOptions } from './options.ts';
import { negotiatedRdmaSettings } from './rdma.ts';

export class ReusableBulkLink {
  readonly #linksOptions: LinksOptions;
  readonly #peer: string;
  readonly #modeController: LinkModeController;
  readonly #onSend: () => void;
  #current: { readonly bulk: BulkLink; readonly peerIncarnation: Uint8Array } | null = null;
  #maxBytesPerSec = 0;

  constructor(
    links: LinksOptions,
    peer: string,
    modeController: LinkModeController,
    onSend: () => void,
  ) {
    this.#linksOptions = links;
    this.#peer = peer;
    this.#modeController = modeController;
    this.#onSend = onSend;
  }

  /** Returns the bulk link for a new session, with that session's keys. */
  openOrReuseForSession({ secret }: ControlChannel, agreement: LinkAgreement): BulkLink {
    const { nodeId, rdma = null } = this.#linksOptions;
    const keys = sessionKeys({ nodeId, peer: this.#peer, secret }, agreement);
    const bulk = this.#reuse(keys, agreement) ?? this.#open(keys, agreement);
    if (keys !== null) wipeSecrets(keys);
    const { policy, fallbackReason } = negotiatedRdmaSettings(rdma, this.#peer, agreement);
    bulk.setRdma(policy, fallbackReason, policy !== 'off');
    return bulk;
  }

  setMaxBandwidth(bytesPerSec: number): void {
    this.#maxBytesPerSec = bytesPerSec;
    this.#current?.bulk.setMaxBandwidth(bytesPerSec);
  }

  close(): void {
    this.#current?.bulk.close();
    this.#current = null;
  }

  #reuse(keys: BulkKeys | null, { peerIncarnation }: LinkAgreement): BulkLink | null {
    const current = this.#current;
    if (current === null || !equalBytesConstantTime(current.peerIncarnation, peerIncarnation))
      return null;
    return current.bulk.setKeys(keys) ? current.bulk : null;
  }

  #open(keys: BulkKeys | null, { peerIncarnation }: LinkAgreement): BulkLink {
    this.#current?.bulk.close();
    const { windowBytes, bulk: transport } = this.#linksOptions;
    const { startBytes: chunkBytes } = this.#modeController.settings.chunk;
    const onSend = this.#onSend;
    const bulk = transport.openLink({ peer: this.#peer, windowBytes, chunkBytes, keys, onSend });
    bulk.setMaxBandwidth(this.#maxBytesPerSec);
    this.#modeController.prepare(bulk);
    this.#current = { bulk, peerIncarnation };
    return bulk;
  }
}
