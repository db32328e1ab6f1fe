/** One control channel to a peer, with its state. A new channel is a new session. */

import { dwcp } from '#wire';
import type { BulkLink, ControlChannel } from '../../ports/transport.ts';
import type { LinkAgreement, LinkHandshake } from '../../protocols/link/handshake.ts';
import type { NetworkOffer } from '../../protocols/link/network-path.ts';
import { tryDecode } from '../../util/protobuf.ts';
import type { LinkContext } from './messages.ts';
import type { StreamRouting } from './stream-routing.ts';
import type { StreamWatch } from './stream-watch.ts';
import type { LinkStreams } from './streams.ts';

/** What a session has once its handshake is complete: the agreed features and the data streams. */
export interface EstablishedSession {
  readonly agreement: LinkAgreement;
  readonly bulk: BulkLink;
  readonly streams: LinkStreams;
  readonly routing: StreamRouting;
  readonly watch: StreamWatch;
}

export class LinkSession {
  readonly number: number;
  readonly channel: ControlChannel;
  readonly handshake: LinkHandshake;
  /** What this host's hello says about its migration network. */
  readonly firstOffer: NetworkOffer;
  established: EstablishedSession | null = null;
  /** The link has been reported as up. */
  isUp = false;
  /** Messages that the peer sent before the link was up here. They are delivered then. */
  earlyEnvelopes: dwcp.Envelope[] = [];
  /** An actor's envelope was not sent. No other may follow the gap, so the session must end. */
  hasLostEnvelope = false;
  lastContactUs: number;
  /**
   * Callbacks of pending liveness checks. Each is called once, when the peer's next frame arrives.
   */
  readonly nextFrameCallbacks: (() => void)[] = [];
  #pendingRttSampleUs: number | null = null;
  #lastPingAtUs = 0;

  constructor(
    number: number,
    dependencies: Pick<LinkSession, 'channel' | 'handshake' | 'firstOffer'>,
    nowUs: number,
  ) {
    this.number = number;
    this.channel = dependencies.channel;
    this.handshake = dependencies.handshake;
    this.firstOffer = dependencies.firstOffer;
    this.lastContactUs = nowUs;
  }

  /**
   * Returns false if the send buffer is full. The peer is not reading, so the link counts as lost.
   */
  send(envelope: dwcp.IEnvelope): boolean {
    return this.channel.send(dwcp.Envelope.encode(envelope).finish(true)) !== 'full';
  }

  ping(nowUs: number): boolean {
    this.#lastPingAtUs = nowUs;
    return this.send({ from: 'link', to: 'link', linkPing: { token: nowUs } });
  }

  onPong(nowUs: number): void {
    this.#pendingRttSampleUs = nowUs - this.#lastPingAtUs;
  }

  /** The round trip of a ping answered since the last call, or null. */
  takeRttSampleUs(): number | null {
    const rttUs = this.#pendingRttSampleUs;
    this.#pendingRttSampleUs = null;
    return rttUs;
  }

  /** Returns null for a frame that cannot be decoded. */
  decode(frame: Uint8Array): dwcp.Envelope | null {
    return tryDecode(dwcp.Envelope, frame);
  }

  /**
   * Closes the control channel and stops the streams. The bulk link object stays open, so that its
   * transfers can continue after a reconnect.
   */
  close(context: LinkContext | null): void {
    if (context !== null) this.established?.streams.stop(context);
    this.established?.watch.close(context);
    this.channel.close();
    // Wipe the secret: a closed session authenticates no more streams and derives no more keys.
    this.channel.secret.fill(0);
  }
}
