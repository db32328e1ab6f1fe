/**
 * Moves one host from an era (a period with one log and one consensus engine) to the next:
 *
 *   online:   applies the last entry -> signs the hand-over -> gets a quorum of matching ones
 *   offline:  receives the chain of certificates -> fetches the state that the last one names
 *
 * Either way it then enters the next era. The old engine runs until then, because other hosts may
 * need it in order to apply the last entry. Any message may be lost.
 */
import { dwcp } from '#wire';
import { concatBytes } from '../../util/concat-bytes.ts';
import { areBytesEqual } from '../../util/equal-bytes.ts';
import {
  certificateFromWire,
  certificateToWire,
  chainFromWire,
  chainToWire,
  type EraCertificate,
  type EraConfiguration,
  type EraHandOver,
  type Signer,
  signHandOver,
  verifyCertificate,
} from './hand-over.ts';
import { pbftQuorumOf } from './quorum.ts';

/**
 * The state from which a new log starts: the previous log's final state, and the voters' signed
 * certificates that prove it.
 */
export interface InheritedState {
  /** One certificate per change of log, oldest first. Empty while the cluster has its first log. */
  readonly chain: readonly EraCertificate[];
  readonly state: Uint8Array;
}

export interface EraTransitionOptions {
  readonly self: string;
  readonly eraConfiguration: EraConfiguration;
  readonly inheritedState: InheritedState;
  readonly signer: Signer;
  readonly digest: (bytes: Uint8Array) => string;
}

export type EraTransitionInput =
  /** This host has applied the entry that ends the current log, and `state` is the final state. */
  | { readonly type: 'ended'; readonly handOver: EraHandOver; readonly state: Uint8Array }
  /** An operator begins the next era from `state`, without a quorum. */
  | { readonly type: 'forced'; readonly handOver: EraHandOver; readonly state: Uint8Array }
  | { readonly type: 'message'; readonly peer: string; readonly message: dwcp.EraMessage }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  | { readonly type: 'timer' };

export type EraTransitionEffect =
  | { readonly type: 'send'; readonly peer: string; readonly message: dwcp.IEraMessage }
  | { readonly type: 'setTimer'; readonly atUs: number }
  /** Start the next log from `inheritedState`. This is the last effect: all later input is ignored. */
  | { readonly type: 'enter'; readonly inheritedState: InheritedState };

interface PeerEraState {
  /** The number of the log (era) that the peer last reported using. */
  era: number;
  /** The peer's signed statement of the current log's final state. Null until one is verified. */
  certificate: EraCertificate | null;
  /**
   * The state download from this peer. Each peer has its own, so that a faulty peer cannot corrupt
   * the data received from another.
   */
  download: StateDownload | null;
}

interface StateDownload {
  readonly chain: readonly EraCertificate[];
  readonly handOver: EraHandOver;
  readonly chunks: Uint8Array[];
}

const RETRY_INTERVAL_US = 500_000;
const STATE_CHUNK_BYTES = 128 << 10;
/**
 * The most certificates kept, one per change of engine or PBFT voters. A host that missed more
 * changes can catch up only if a quorum of the voters that it knows signed one of those kept.
 */
const CHAIN_CERTIFICATES_MAX = 16;
/** The size limit of the encoded certificate chain, which must fit in one network frame. */
const CHAIN_BYTES_MAX = 512 << 10;

export class EraTransition {
  readonly #options: EraTransitionOptions;
  readonly #peers = new Map<string, PeerEraState>();
  #endedEra: { readonly certificate: EraCertificate; readonly state: Uint8Array } | null = null;
  #hasEnteredNextEra = false;
  #isTimerSet = false;
  #effects: EraTransitionEffect[] = [];

  constructor(options: EraTransitionOptions) {
    this.#options = options;
  }

  step(input: EraTransitionInput & { readonly nowUs: number }): readonly EraTransitionEffect[] {
    if (this.#hasEnteredNextEra) return [];
    this.#effects = [];
    this.#handleInput(input);
    const hasLaggingPeer = [...this.#peers.values()].some(
      ({ era }) => era < this.#options.eraConfiguration.era,
    );
    if (
      !this.#isTimerSet &&
      !this.#hasEnteredNextEra &&
      (hasLaggingPeer || this.#endedEra !== null)
    ) {
      this.#isTimerSet = true;
      this.#effects.push({ type: 'setTimer', atUs: input.nowUs + RETRY_INTERVAL_US });
    }
    return this.#effects;
  }

  #handleInput(input: EraTransitionInput): void {
    switch (input.type) {
      case 'ended':
        this.#endedEra = {
          certificate: signHandOver(input.handOver, this.#options.signer),
          state: input.state,
        };
        this.#resendToAllPeers();
        return this.#enterNextEraOnQuorum();
      case 'forced':
        return this.#enterNextEra(
          [signHandOver(input.handOver, this.#options.signer)],
          input.state,
        );
      case 'message':
        return this.#onMessage(input.peer, input.message);
      case 'linkUp':
        this.#peers.delete(input.peer);
        return this.#resendToPeer(input.peer);
      case 'linkDown':
        return void this.#peers.delete(input.peer);
      case 'timer':
        this.#isTimerSet = false;
        return this.#resendToAllPeers();
    }
  }

  #resendToAllPeers(): void {
    for (const peerName of this.#peers.keys()) this.#resendToPeer(peerName);
  }

  #resendToPeer(peerName: string): void {
    if (this.#peer(peerName).era < this.#options.eraConfiguration.era)
      this.#send(peerName, { asks: true });
    if (this.#endedEra !== null)
      this.#send(peerName, { word: certificateToWire(this.#endedEra.certificate) });
  }

  #onMessage(peerName: string, message: dwcp.EraMessage): void {
    const { eraConfiguration, inheritedState: inherited } = this.#options;
    const { era, word: certificate, chain, fetch, chunk } = message;
    this.#peer(peerName).era = era;
    if (message.asks) return this.#send(peerName, {});
    if (chain) return this.#onChain(peerName, chainFromWire(chain));
    if (chunk) return this.#onChunk(peerName, chunk);
    if (message.body === 'fetch') {
      const offset = fetch ?? 0;
      const data = inherited.state.subarray(offset, offset + STATE_CHUNK_BYTES);
      return this.#send(peerName, { chunk: { offset, data } });
    }
    const missedCertificates = inherited.chain.filter(({ handOver }) => handOver.era > era);
    if (missedCertificates.length > 0)
      return this.#send(peerName, { chain: chainToWire(missedCertificates) });
    if (certificate && era === eraConfiguration.era)
      this.#onCertificate(peerName, certificateFromWire(certificate));
  }

  #onCertificate(peerName: string, certificate: EraCertificate | null): void {
    const peer = this.#peer(peerName);
    const signature = certificate?.signatures[0];
    if (
      peer.certificate !== null ||
      certificate === null ||
      signature?.voterKey.nodeId !== peerName
    )
      return;
    if (!this.#options.signer.isValidSignature(certificate.statement, signature)) return;
    peer.certificate = { ...certificate, signatures: [signature] };
    this.#enterNextEraOnQuorum();
  }

  #enterNextEraOnQuorum(): void {
    if (this.#endedEra === null) return;
    const { certificate: ownCertificate, state } = this.#endedEra;
    const { signers } = ownCertificate.handOver;
    const signatures = signers.flatMap((peerName) => {
      const certificate =
        peerName === this.#options.self ? ownCertificate : this.#peers.get(peerName)?.certificate;
      return certificate && areBytesEqual(certificate.statement, ownCertificate.statement)
        ? certificate.signatures
        : [];
    });
    if (signatures.length >= pbftQuorumOf(signers.length))
      this.#enterNextEra([{ ...ownCertificate, signatures }], state);
  }

  #onChain(peerName: string, offeredChain: readonly EraCertificate[]): void {
    const { eraConfiguration, signer } = this.#options;
    const chain: EraCertificate[] = [];
    for (const certificate of offeredChain.slice(-CHAIN_CERTIFICATES_MAX)) {
      const verifiedCertificate = verifyCertificate(
        certificate,
        chain.at(-1)?.handOver ?? eraConfiguration,
        signer,
      );
      if (verifiedCertificate !== null) chain.push(verifiedCertificate);
    }
    const peer = this.#peer(peerName);
    const handOver = chain.at(-1)?.handOver;
    if (handOver?.era !== peer.era) return;
    if (peer.download?.handOver.era !== peer.era) peer.download = { chain, handOver, chunks: [] };
    this.#send(peerName, { fetch: peer.download.chunks.length * STATE_CHUNK_BYTES });
  }

  #onChunk(peerName: string, { offset, data }: dwcp.EraChunk): void {
    const peer = this.#peer(peerName);
    if (peer.download === null || !data || data.length > STATE_CHUNK_BYTES) return;
    const { chain, handOver, chunks } = peer.download;
    if (offset !== chunks.length * STATE_CHUNK_BYTES) return;
    const nextOffset = chunks.push(data) * STATE_CHUNK_BYTES;
    if (nextOffset < handOver.stateBytes) return this.#send(peerName, { fetch: nextOffset });
    peer.download = null;
    const state = concatBytes(chunks);
    if (this.#options.digest(state) === handOver.digest) this.#enterNextEra(chain, state);
  }

  #enterNextEra(certificates: readonly EraCertificate[], state: Uint8Array): void {
    this.#hasEnteredNextEra = true;
    const chain = [...this.#options.inheritedState.chain, ...certificates].slice(
      -CHAIN_CERTIFICATES_MAX,
    );
    while (
      chain.length > 1 &&
      dwcp.EraChain.encode(chainToWire(chain)).finish().length > CHAIN_BYTES_MAX
    )
      chain.shift();
    this.#effects.push({ type: 'enter', inheritedState: { chain, state } });
  }

  #peer(peerName: string): PeerEraState {
    const peer = this.#peers.get(peerName) ?? { era: 1, certificate: null, download: null };
    this.#peers.set(peerName, peer);
    return peer;
  }

  #send(peer: string, body: Omit<dwcp.IEraMessage, 'era'>): void {
    this.#effects.push({
      type: 'send',
      peer,
      message: { ...body, era: this.#options.eraConfiguration.era },
    });
  }
}
