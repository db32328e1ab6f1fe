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
import { isEqual } from '../../util/equal-bytes.ts';
import {
  certificateFromWire,
  certificateToWire,
  chainFromWire,
  chainToWire,
  type EraCertificate,
  type EraConfiguration,
  type HandOver,
  type Signer,
  signHandOver,
  verifyCertificate,
} from './hand-over.ts';
import { quorumOf } from './quorum.ts';
import { concatBytes } from './sessions/table.ts';

/**
 * The state from which a new log starts: the previous log's final state, and the voters' signed
 * certificates that prove it.
 */
export interface InheritedState {
  /** One certificate per change of log, oldest first. Empty while the cluster has its first log. */
  readonly chain: readonly EraCertificate[];
  readonly state: Uint8Array;
}

export interface SuccessionOptions {
  readonly self: string;
  readonly eraConfiguration: EraConfiguration;
  readonly inheritedState: InheritedState;
  readonly signer: Signer;
  readonly digest: (bytes: Uint8Array) => string;
}

export type SuccessionInput =
  /** This host has applied the entry that ends the current log, and `state` is the final state. */
  | { readonly type: 'ended'; readonly handOver: HandOver; readonly state: Uint8Array }
  /** An operator begins the next era from `state`, without a quorum. */
  | { readonly type: 'forced'; readonly handOver: HandOver; readonly state: Uint8Array }
  | { readonly type: 'message'; readonly peer: string; readonly message: dwcp.EraMessage }
  | { readonly type: 'linkUp' | 'linkDown'; readonly peer: string }
  | { readonly type: 'timer' };

export type SuccessionEffect =
  | { readonly type: 'send'; readonly peer: string; readonly message: dwcp.IEraMessage }
  | { readonly type: 'setTimer'; readonly atUs: number }
  /** Start the next log from `inheritedState`. This is the last effect: all later input is ignored. */
  | { readonly type: 'enter'; readonly inheritedState: InheritedState };

interface Peer {
  /** The number of the log (era) that the peer last reported using. */
  era: number;
  /** The peer's signed statement of the current log's final state. Null until one is verified. */
  certificate: EraCertificate | null;
  /**
   * The state download from this peer. Each peer has its own, so that a faulty peer cannot corrupt
   * the data received from another.
   */
  transfer: Transfer | null;
}

interface Transfer {
  readonly chain: readonly EraCertificate[];
  readonly handOver: HandOver;
  readonly chunks: Uint8Array[];
}

const RETRY_INTERVAL_US = 500_000;
const CHUNK_BYTES = 128 << 10;
/**
 * The most certificates kept, one per change of engine or PBFT voters. A host that missed more
 * changes can catch up only if a quorum of the voters that it knows signed one of those kept.
 */
const CHAIN_MAX = 16;
/** The size limit of the encoded certificate chain, which must fit in one network frame. */
const CHAIN_BYTES_MAX = 512 << 10;

export class Succession {
  readonly #options: SuccessionOptions;
  readonly #peers = new Map<string, Peer>();
  #endedEra: { readonly certificate: EraCertificate; readonly state: Uint8Array } | null = null;
  #isOver = false;
  #isTimerSet = false;
  #effects: SuccessionEffect[] = [];

  constructor(options: SuccessionOptions) {
    this.#options = options;
  }

  step(input: SuccessionInput & { readonly nowUs: number }): readonly SuccessionEffect[] {
    if (this.#isOver) return [];
    this.#effects = [];
    this.#handleInput(input);
    const isAhead = [...this.#peers.values()].some(
      ({ era }) => era < this.#options.eraConfiguration.era,
    );
    if (!this.#isTimerSet && !this.#isOver && (isAhead || this.#endedEra !== null)) {
      this.#isTimerSet = true;
      this.#effects.push({ type: 'setTimer', atUs: input.nowUs + RETRY_INTERVAL_US });
    }
    return this.#effects;
  }

  #handleInput(input: SuccessionInput): void {
    switch (input.type) {
      case 'ended':
        this.#endedEra = {
          certificate: signHandOver(input.handOver, this.#options.signer),
          state: input.state,
        };
        this.#resendToAllPeers();
        return this.#countCertificates();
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
    for (const name of this.#peers.keys()) this.#resendToPeer(name);
  }

  #resendToPeer(name: string): void {
    if (this.#peer(name).era < this.#options.eraConfiguration.era) this.#send(name, { asks: true });
    if (this.#endedEra !== null)
      this.#send(name, { word: certificateToWire(this.#endedEra.certificate) });
  }

  #onMessage(name: string, message: dwcp.EraMessage): void {
    const { eraConfiguration, inheritedState: inherited } = this.#options;
    const { era, word: certificate, chain, fetch, chunk } = message;
    this.#peer(name).era = era;
    if (message.asks) return this.#send(name, {});
    if (chain) return this.#onChain(name, chainFromWire(chain));
    if (chunk) return this.#onChunk(name, chunk);
    if (message.body === 'fetch') {
      const offset = fetch ?? 0;
      const data = inherited.state.subarray(offset, offset + CHUNK_BYTES);
      return this.#send(name, { chunk: { offset, data } });
    }
    const missed = inherited.chain.filter(({ handOver }) => handOver.era > era);
    if (missed.length > 0) return this.#send(name, { chain: chainToWire(missed) });
    if (certificate && era === eraConfiguration.era)
      this.#onCertificate(name, certificateFromWire(certificate));
  }

  #onCertificate(name: string, certificate: EraCertificate | null): void {
    const peer = this.#peer(name);
    const signature = certificate?.signatures[0];
    if (peer.certificate !== null || certificate === null || signature?.voterKey.nodeId !== name)
      return;
    if (!this.#options.signer.isSigned(certificate.statement, signature)) return;
    peer.certificate = { ...certificate, signatures: [signature] };
    this.#countCertificates();
  }

  #countCertificates(): void {
    if (this.#endedEra === null) return;
    const { certificate: own, state } = this.#endedEra;
    const { signers } = own.handOver;
    const signatures = signers.flatMap((name) => {
      const certificate = name === this.#options.self ? own : this.#peers.get(name)?.certificate;
      return certificate && isEqual(certificate.statement, own.statement)
        ? certificate.signatures
        : [];
    });
    if (signatures.length >= quorumOf(signers.length))
      this.#enterNextEra([{ ...own, signatures }], state);
  }

  #onChain(name: string, offered: readonly EraCertificate[]): void {
    const { eraConfiguration, signer } = this.#options;
    const chain: EraCertificate[] = [];
    for (const certificate of offered.slice(-CHAIN_MAX)) {
      const proven = verifyCertificate(
        certificate,
        chain.at(-1)?.handOver ?? eraConfiguration,
        signer,
      );
      if (proven !== null) chain.push(proven);
    }
    const peer = this.#peer(name);
    const handOver = chain.at(-1)?.handOver;
    if (handOver?.era !== peer.era) return;
    if (peer.transfer?.handOver.era !== peer.era) peer.transfer = { chain, handOver, chunks: [] };
    this.#send(name, { fetch: peer.transfer.chunks.length * CHUNK_BYTES });
  }

  #onChunk(name: string, { offset, data }: dwcp.IEraChunk): void {
    const peer = this.#peer(name);
    if (peer.transfer === null || !data || data.length > CHUNK_BYTES) return;
    const { chain, handOver, chunks } = peer.transfer;
    if ((offset ?? 0) !== chunks.length * CHUNK_BYTES) return;
    const fetch = chunks.push(data) * CHUNK_BYTES;
    if (fetch < handOver.stateBytes) return this.#send(name, { fetch });
    peer.transfer = null;
    const state = concatBytes(chunks);
    if (this.#options.digest(state) === handOver.digest) this.#enterNextEra(chain, state);
  }

  #enterNextEra(certificates: readonly EraCertificate[], state: Uint8Array): void {
    this.#isOver = true;
    const chain = [...this.#options.inheritedState.chain, ...certificates].slice(-CHAIN_MAX);
    while (
      chain.length > 1 &&
      dwcp.EraChain.encode(chainToWire(chain)).finish().length > CHAIN_BYTES_MAX
    )
      chain.shift();
    this.#effects.push({ type: 'enter', inheritedState: { chain, state } });
  }

  #peer(name: string): Peer {
    const peer = this.#peers.get(name) ?? { era: 1, certificate: null, transfer: null };
    this.#peers.set(name, peer);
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
