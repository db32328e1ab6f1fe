/** The actor of one bulk stream: connects, authenticates, checks its health, and reconnects. */

import type { RandomStream } from '../../ports/random.ts';
import type {
  BulkDialOptions,
  BulkLink,
  BulkStream,
  BulkStreamEvent,
  BulkTransport,
  CongestionControl,
  HostPort,
} from '../../ports/transport.ts';
import {
  encodeJoinRequest,
  type JoinKey,
  NONCE_BYTES,
  verifyJoinAccept,
} from '../../protocols/link/stream-join.ts';
import { DwcpError } from '../../util/errors.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../host/system.ts';
import { backoffUs } from './backoff.ts';
import type { StreamEventRelay } from './stream-event-relay.ts';

export interface StreamOptions {
  readonly name: string;
  readonly peer: string;
  readonly link: BulkLink;
  /** The stream has joined the link. Called again with a new id after each reconnect. */
  readonly onJoined: (stream: number) => void;
  /** Called when a data connection to the peer could not be set up. It will be dialled again. */
  readonly onConnectFailed: (error: DwcpError) => void;
  /**
   * Called when a working stream fails, for example on corrupt data. The link's other streams
   * resend the chunks that it had in flight.
   */
  readonly onLost: (error: DwcpError) => void;
}

export interface DialledStreamOptions extends StreamOptions {
  readonly bulk: BulkTransport;
  readonly dial: BulkDialOptions;
  readonly nodeId: string;
  readonly streamIndex: number;
  readonly key: JoinKey;
  readonly random: RandomStream;
  readonly randomBytes: (count: number) => Uint8Array;
}

export type StreamMessage =
  | { readonly type: 'dial' }
  | { readonly type: 'event'; readonly attempt: number; readonly event: BulkStreamEvent }
  | { readonly type: 'joinTimeout' }
  /** The link does not list the stream, which may have been lost without an event. */
  | { readonly type: 'check' };

const JOIN_TIMEOUT_US = 5_000_000;
/** A small mailbox is enough: a connection reports little more than its handshake and its close. */
const MAILBOX_LIMIT = 16;

/** A stream that this host dials, and redials whenever it is lost. */
export function dialledStreamActor(
  options: DialledStreamOptions,
): SpawnOptions<DialledStream, StreamMessage> {
  return {
    name: options.name,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => {
      const stream = new DialledStream(options);
      stream.receive({ type: 'dial' }, context);
      return stream;
    },
    behavior: receive,
    onStop: (stream) => stream.close(),
  };
}

class DialledStream {
  readonly #options: DialledStreamOptions;
  #stream: BulkStream | null = null;
  #dialAttemptNumber = 0;
  #consecutiveFailures = 0;
  #hasJoined = false;
  #nonce: Uint8Array = new Uint8Array(0);

  constructor(options: DialledStreamOptions) {
    this.#options = options;
  }

  receive(message: StreamMessage, context: ActorContext<StreamMessage>): void {
    switch (message.type) {
      case 'dial':
        this.#dial(context);
        return;
      case 'event':
        if (message.attempt === this.#dialAttemptNumber) this.#onEvent(message.event, context);
        return;
      case 'joinTimeout': {
        const { address } = this.#options.dial;
        this.#retry(context, joinTimeoutError(address));
        return;
      }
      case 'check':
        if (this.#hasJoined && this.#stream?.info() === null) this.#retry(context);
        return;
    }
  }

  close(): void {
    this.#stream?.close();
    this.#stream = null;
  }

  #dial(context: ActorContext<StreamMessage>): void {
    this.#dialAttemptNumber += 1;
    const attempt = this.#dialAttemptNumber;
    this.#stream = this.#options.bulk.dial(this.#options.dial);
    this.#stream.subscribe(context.listener((event) => ({ type: 'event', attempt, event })));
    context.setTimer('join', context.nowUs() + JOIN_TIMEOUT_US, { type: 'joinTimeout' });
  }

  #onEvent(event: BulkStreamEvent, context: ActorContext<StreamMessage>): void {
    const { key, nodeId, streamIndex, link, randomBytes, onJoined } = this.#options;
    switch (event.type) {
      case 'challenge':
        this.#nonce = randomBytes(NONCE_BYTES);
        this.#stream?.sendJoin(
          encodeJoinRequest(key, event.challenge, {
            node: nodeId,
            streamIndex,
            nonce: this.#nonce,
          }),
        );
        return;
      case 'join': {
        const stream = this.#stream;
        const isAuthenticated = verifyJoinAccept(key, event.challenge, this.#nonce, event.message);
        if (stream === null || this.#hasJoined || !isAuthenticated) {
          this.#retry(context);
          return;
        }
        this.#hasJoined = true;
        this.#consecutiveFailures = 0;
        stream.attach(link);
        context.cancelTimer('join');
        context.effect(() => onJoined(stream.id));
        return;
      }
      case 'closed':
        onStreamLost(event, this.#hasJoined, this.#options, context);
        // `onStreamLost` has already reported the failure of an established connection. Report it as a
        // failure to connect as well only if the transport is unsupported.
        this.#retry(context, this.#hasJoined && !isClosedAsUnsupported(event) ? null : event.error);
        return;
    }
  }

  #retry(context: ActorContext<StreamMessage>, connectError: DwcpError | null = null): void {
    if (connectError !== null) context.effect(() => this.#options.onConnectFailed(connectError));
    this.close();
    this.#hasJoined = false;
    this.#dialAttemptNumber += 1;
    context.cancelTimer('join');
    const atUs = context.nowUs() + backoffUs(this.#consecutiveFailures, this.#options.random);
    this.#consecutiveFailures += 1;
    context.setTimer('dial', atUs, { type: 'dial' });
  }
}

function isClosedAsUnsupported(event: BulkStreamEvent): boolean {
  return event.type === 'closed' && event.error?.code === 'ERR_DWCP_UNSUPPORTED';
}

/** A stream that the peer dialled and the link accepted. The actor ends with the stream. */
export function acceptedStreamActor(
  options: StreamOptions & {
    readonly inbox: StreamEventRelay;
    readonly congestionControl: CongestionControl;
  },
): SpawnOptions<BulkStream, StreamMessage> {
  return {
    name: options.name,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => {
      const { inbox, link, onJoined } = options;
      inbox.setEventHandler(context.listener((event) => ({ type: 'event', attempt: 0, event })));
      inbox.stream.setCongestionControl(options.congestionControl);
      inbox.stream.attach(link);
      context.effect(() => onJoined(inbox.stream.id));
      return inbox.stream;
    },
    behavior: (stream, message, context) => {
      const isLost = message.type === 'event' && message.event.type === 'closed';
      if (message.type === 'event') onStreamLost(message.event, true, options, context);
      const isAlive = message.type !== 'check' || stream.info() !== null;
      if (isLost || !isAlive) context.stop(context.self);
      return stream;
    },
    onStop: (stream) => stream.close(),
  };
}

function onStreamLost(
  event: BulkStreamEvent,
  hasJoined: boolean,
  options: StreamOptions,
  context: ActorContext<StreamMessage>,
): void {
  if (!hasJoined || event.type !== 'closed' || event.error === null) return;
  const { error } = event;
  // If the peer closed the stream, it did so on purpose and logs the reason itself.
  if (error.errno === 'ECONNRESET') return;
  context.effect(() => options.onLost(error));
}

function joinTimeoutError({ host, port }: HostPort): DwcpError {
  const what = `a data connection for migrations timed out: ${host}:${port} did not complete its handshake in ${JOIN_TIMEOUT_US / 1e6} s`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'Check that no firewall blocks this port.',
  });
}
