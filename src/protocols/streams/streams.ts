/**
 * Opens and closes the embedder's streams. The bulk link carries their bytes and resends them after
 * a cut, so this protocol only agrees on how each stream begins and ends:
 *
 *   writer   opening ->            writing -> ended(size) ->
 *   reader             <- reading                            <- succeeded
 *
 * Either end may send a failure instead. Any message may be lost, so each end repeats its state at
 * every beat and when the link comes up. An end that has closed answers with its result.
 */
import type { DwcpError } from '../../util/errors.ts';
import { type Failure, failure, streamError, unreachableFailure } from './failures.ts';
import { RecentStreamResults } from './results.ts';
import { Stream } from './stream.ts';
import {
  keyOf,
  type LocalStreamEndpoint,
  type ReaderState,
  STREAM_LIMITS,
  type StreamMessage,
  type StreamsEffect,
  type StreamsInput,
  type WriterState,
} from './types.ts';

export interface StreamsOptions {
  readonly self: string;
  /** How long a stream outlasts the loss of its link. */
  readonly linkLossGraceMs: number;
  readonly hasHandler: (name: string) => boolean;
  readonly isMember: (host: string) => boolean;
  /** Why the link to `peer`, although it is up, cannot carry a stream's bytes. */
  readonly dataProblemOf: (peer: string) => DwcpError | null;
}

export class StreamsCore {
  readonly #options: StreamsOptions;
  readonly #streams = new Map<string, Stream>();
  readonly #results = new RecentStreamResults();
  readonly #linkedPeers = new Set<string>();
  #effects: StreamsEffect[] = [];
  #nowUs = 0;
  #isTickScheduled = false;
  #isStopped = false;

  constructor(options: StreamsOptions) {
    this.#options = options;
  }

  step(input: StreamsInput, nowUs: number): readonly StreamsEffect[] {
    this.#effects = [];
    this.#nowUs = nowUs;
    this.#handleInput(input);
    if (this.#streams.size > 0 && !this.#isTickScheduled) {
      this.#isTickScheduled = true;
      this.#effects.push({ type: 'scheduleBeat' });
    }
    return this.#effects;
  }

  #handleInput(input: StreamsInput): void {
    switch (input.type) {
      case 'linkUp':
        this.#linkedPeers.add(input.peer);
        for (const stream of this.#streamsWith(input.peer)) this.#resumeOnLinkUp(stream);
        return;
      case 'linkDown':
        if (!this.#linkedPeers.delete(input.peer)) return;
        for (const stream of this.#streamsWith(input.peer)) {
          this.#awaitLink(stream, this.#options.linkLossGraceMs);
        }
        return;
      case 'received':
        return this.#onMessage(input.peer, input.message);
      case 'open':
        return this.#open(new Stream(input.end, input), input.linkWaitMs);
      case 'beat':
        return this.#onTick();
      case 'stop':
        this.#isStopped = true;
        for (const stream of this.#streams.values())
          this.#closeAndNotifyPeer(stream, this.#nodeStoppedFailure());
        return;
      default:
        return this.#onLocalStreamEvent(input);
    }
  }

  #onLocalStreamEvent(
    input: Extract<StreamsInput, { type: 'ended' | 'succeeded' | 'failed' | 'broke' }>,
  ): void {
    const stream = this.#streams.get(keyOf(input.end));
    if (stream === undefined) return;
    switch (input.type) {
      case 'ended':
        stream.phase.enter('ended');
        stream.sizeBytes = input.sizeBytes;
        return this.#sendStateToPeer(stream);
      case 'succeeded':
        return this.#closeAndNotifyPeer(stream, null);
      case 'failed':
        return this.#closeAndNotifyPeer(stream, input.failure);
      case 'broke': {
        const { code, message } = input.error;
        // The reader has closed its transfer. Its result, which says why, is still to come.
        if (input.end.side === 'writer' && code === 'ERR_DWCP_PROTOCOL') return;
        return this.#closeAndNotifyPeer(
          stream,
          failure(code, `on ${this.#options.self}, ${message}`),
        );
      }
    }
  }

  #open(stream: Stream, linkWaitMs: number): void {
    const { peer } = stream.end;
    const refusal = this.#refusal(stream.end);
    if (refusal !== null) return this.#closeLocalEnd(stream, refusal, 'here');
    this.#streams.set(keyOf(stream.end), stream);
    this.#effects.push({ type: 'needLink', peer });
    if (this.#linkedPeers.has(peer)) this.#resumeOnLinkUp(stream);
    else this.#awaitLink(stream, linkWaitMs);
  }

  #accept(stream: Stream): void {
    const { end, openRequest } = stream;
    const refusal = this.#options.hasHandler(openRequest.name)
      ? this.#refusal(end)
      : this.#noHandlerFailure();
    if (refusal !== null) return this.#sendResult(end, refusal);
    this.#streams.set(keyOf(end), stream);
    this.#effects.push({ type: 'read', end, ...openRequest });
    this.#sendStateToPeer(stream);
  }

  /** Why this host cannot take one more stream, or null. */
  #refusal({ peer, side }: LocalStreamEndpoint): Failure | null {
    const { self, isMember } = this.#options;
    if (this.#isStopped) return this.#nodeStoppedFailure();
    if (!isMember(peer)) return this.#unknownPeerFailure(peer);
    const dataFailure = this.#dataFailure(peer);
    if (dataFailure !== null) return dataFailure;
    const { perPeer, perHost } = STREAM_LIMITS;
    const open = [...this.#streams.values()].filter(({ end }) => end.side === side);
    const streams = `${side === 'writer' ? 'outgoing' : 'incoming'} streams open`;
    if (open.filter(({ end }) => end.peer === peer).length >= perPeer) {
      return failure('ERR_DWCP_LIMIT', `${self} already has ${perPeer} ${streams} with ${peer}`);
    }
    if (open.length < perHost) return null;
    return failure('ERR_DWCP_LIMIT', `${self} already has ${perHost} ${streams}`);
  }

  #onMessage(peer: string, message: StreamMessage): void {
    if (!this.#linkedPeers.has(peer)) return;
    const { id, type } = message;
    if (type === 'reading' || type === 'succeeded' || type === 'failed') {
      this.#onReaderState({ peer, side: 'writer', id }, message);
    } else {
      this.#onWriterState({ peer, side: 'reader', id }, message);
    }
  }

  #onReaderState(end: LocalStreamEndpoint, state: ReaderState): void {
    const stream = this.#streams.get(keyOf(end));
    if (stream === undefined) {
      if (state.type === 'reading') this.#sendResult(end, this.#forgottenStreamFailure());
    } else if (state.type === 'failed') {
      this.#closeLocalEnd(stream, state.failure, 'peer');
    } else if (state.type === 'succeeded') {
      const prematureReportFailure = failure(
        'ERR_DWCP_PROTOCOL',
        `${end.peer} reported success before the end`,
      );
      this.#closeLocalEnd(stream, stream.phase.is('ended') ? null : prematureReportFailure, 'peer');
    } else if (stream.phase.is('opening')) {
      stream.phase.enter('writing');
      this.#effects.push({ type: 'write', end });
    }
  }

  #onWriterState(end: LocalStreamEndpoint, state: WriterState): void {
    const stream = this.#streams.get(keyOf(end));
    if (stream === undefined) {
      if (state.type === 'aborted') return;
      const result = this.#results.get(end.peer, end.id);
      if (result !== undefined) this.#send(end.peer, result);
      else if (state.type === 'opening') this.#accept(new Stream(end, state));
      else this.#sendResult(end, this.#forgottenStreamFailure());
    } else if (state.type === 'aborted') {
      this.#closeLocalEnd(stream, state.failure, 'peer');
    } else if (state.type === 'ended' && stream.phase.is('reading')) {
      stream.phase.enter('draining');
      this.#effects.push({ type: 'expect', end, sizeBytes: state.sizeBytes });
    }
  }

  #onTick(): void {
    this.#isTickScheduled = false;
    for (const stream of this.#streams.values()) {
      this.#sendStateToPeer(stream);
      this.#checkDeadline(stream);
    }
    for (const stream of this.#streams.values()) this.#checkDataConnection(stream);
    const peers = new Set([...this.#streams.values()].map(({ end }) => end.peer));
    for (const peer of peers) this.#effects.push({ type: 'needLink', peer });
  }

  #resumeOnLinkUp(stream: Stream): void {
    stream.linkUpDeadlineUs = null;
    if (stream.phase.is('waiting')) stream.phase.enter('opening');
    this.#sendStateToPeer(stream);
  }

  #awaitLink(stream: Stream, waitMs: number): void {
    stream.linkUpDeadlineUs = this.#nowUs + waitMs * 1000;
    this.#checkDeadline(stream);
  }

  #checkDeadline(stream: Stream): void {
    if (stream.linkUpDeadlineUs === null) return;
    const { self, linkLossGraceMs, isMember } = this.#options;
    if (!isMember(stream.end.peer))
      return this.#closeAndNotifyPeer(stream, this.#unknownPeerFailure(stream.end.peer));
    if (this.#nowUs < stream.linkUpDeadlineUs) return;
    const why = stream.phase.is('waiting')
      ? 'did not come up in time'
      : `stayed down for ${linkLossGraceMs} ms (resumeGraceMs)`;
    this.#closeAndNotifyPeer(
      stream,
      unreachableFailure(`the link from ${self} to ${stream.end.peer} ${why}`),
    );
  }

  /** A stream outlasts the loss of its data connection for as long as that of the whole link. */
  #checkDataConnection(stream: Stream): void {
    const cause = this.#dataFailure(stream.end.peer);
    stream.dataLostAtUs = cause === null ? null : (stream.dataLostAtUs ?? this.#nowUs);
    if (stream.dataLostAtUs === null) return;
    if (this.#nowUs - stream.dataLostAtUs >= this.#options.linkLossGraceMs * 1000)
      this.#closeAndNotifyPeer(stream, cause);
  }

  #dataFailure(peer: string): Failure | null {
    const { self, dataProblemOf } = this.#options;
    const error = dataProblemOf(peer);
    return error && unreachableFailure(`on ${self}, ${error.message}. ${error.hint}`);
  }

  /** Closes this end, and tells the other. */
  #closeAndNotifyPeer(stream: Stream, cause: Failure | null): void {
    this.#sendResult(stream.end, cause);
    this.#closeLocalEnd(stream, cause, 'here');
  }

  /** Closes this end only, because the other has closed or never opened. */
  #closeLocalEnd(stream: Stream, cause: Failure | null, origin: 'here' | 'peer'): void {
    const { end, openRequest } = stream;
    const { self } = this.#options;
    const [from, to] = end.side === 'writer' ? [self, end.peer] : [end.peer, self];
    // Whatever went wrong at the peer, even a stop, a new stream may find it fixed.
    const isRetryable = origin === 'peer' || !this.#isPermanentFailure(cause);
    const error = cause && streamError({ name: openRequest.name, from, to }, cause, isRetryable);
    this.#streams.delete(keyOf(end));
    this.#effects.push({ type: 'close', end, error });
  }

  #isPermanentFailure(localFailure: Failure | null): boolean {
    return (
      this.#isStopped ||
      localFailure?.code === 'ERR_DWCP_CANCELLED' ||
      localFailure?.code === 'ERR_DWCP_PEER_UNKNOWN'
    );
  }

  #sendResult({ peer, side, id }: LocalStreamEndpoint, cause: Failure | null): void {
    const type = side === 'writer' ? 'aborted' : 'failed';
    const result: StreamMessage = cause ? { id, type, failure: cause } : { id, type: 'succeeded' };
    if (side === 'reader') this.#results.add(peer, result);
    this.#send(peer, result);
  }

  #sendStateToPeer(stream: Stream): void {
    this.#send(stream.end.peer, stream.state());
  }

  #send(peer: string, message: StreamMessage): void {
    if (this.#linkedPeers.has(peer)) this.#effects.push({ type: 'send', peer, message });
  }

  #streamsWith(peer: string): Stream[] {
    return [...this.#streams.values()].filter(({ end }) => end.peer === peer);
  }

  #noHandlerFailure(): Failure {
    return failure('ERR_DWCP_NO_HANDLER', `${this.#options.self} accepts no stream of this name`);
  }

  #nodeStoppedFailure(): Failure {
    return failure('ERR_DWCP_CLOSED', `the node on ${this.#options.self} was stopped`);
  }

  #unknownPeerFailure(peer: string): Failure {
    const { self } = this.#options;
    return failure('ERR_DWCP_PEER_UNKNOWN', `${self} knows no host ${peer} in this cluster`);
  }

  #forgottenStreamFailure(): Failure {
    return unreachableFailure(
      `${this.#options.self} restarted, or gave up while the link was down`,
    );
  }
}
