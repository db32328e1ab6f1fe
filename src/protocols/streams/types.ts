/** The messages, inputs and effects of `StreamsCore`. */
import type { DwcpError } from '../../util/errors.ts';
import type { Failure } from './failures.ts';

/** The limits count outgoing and incoming streams separately. */
export const STREAM_LIMITS = {
  /** A quarter of a link's 64 transfers. The rest is left to migrations. */
  perPeer: 16,
  perHost: 128,
  /** The JSON of a header, which shares the control channel with consensus. */
  headerBytes: 4096,
} as const;

/** See `proto/streams.proto`. */
export type StreamMessage = { readonly id: number } & (WriterState | ReaderState);

/** What a writer asks for. */
export interface OpenRequest {
  readonly name: string;
  /** JSON text. */
  readonly header?: string | undefined;
}

export type WriterState =
  | ({ readonly type: 'opening' } & OpenRequest)
  | { readonly type: 'writing' }
  | { readonly type: 'ended'; readonly sizeBytes: number }
  | { readonly type: 'aborted'; readonly failure: Failure };

export type ReaderState =
  | { readonly type: 'reading' }
  | { readonly type: 'succeeded' }
  | { readonly type: 'failed'; readonly failure: Failure };

export type Side = 'writer' | 'reader';

/** Identifies this host's end of a stream. */
export interface LocalStreamEndpoint {
  readonly peer: string;
  readonly side: Side;
  readonly id: number;
}

export function keyOf({ peer, side, id }: LocalStreamEndpoint): string {
  return `${peer} ${side} ${id}`;
}

export type StreamsInput =
  | { readonly type: 'linkUp'; readonly peer: string }
  | { readonly type: 'linkDown'; readonly peer: string }
  | { readonly type: 'received'; readonly peer: string; readonly message: StreamMessage }
  /** The stream fails if the link has not been up within `linkWaitMs`. */
  | ({
      readonly type: 'open';
      readonly end: LocalStreamEndpoint;
      readonly linkWaitMs: number;
    } & OpenRequest)
  /** The writer has written its last byte. */
  | { readonly type: 'ended'; readonly end: LocalStreamEndpoint; readonly sizeBytes: number }
  /** The handler has read every byte and has succeeded. */
  | { readonly type: 'succeeded'; readonly end: LocalStreamEndpoint }
  /** The embedder gave the stream up. */
  | { readonly type: 'failed'; readonly end: LocalStreamEndpoint; readonly failure: Failure }
  /** The stream's transfer failed, or could not be opened. */
  | { readonly type: 'broke'; readonly end: LocalStreamEndpoint; readonly error: DwcpError }
  | { readonly type: 'beat' }
  | { readonly type: 'stop' };

export type StreamsEffect =
  | { readonly type: 'send'; readonly peer: string; readonly message: StreamMessage }
  | { readonly type: 'needLink'; readonly peer: string }
  | { readonly type: 'scheduleBeat' }
  /** Opens the transfer and calls the handler. It precedes the message that lets the peer write. */
  | ({ readonly type: 'read'; readonly end: LocalStreamEndpoint } & OpenRequest)
  /** Opens the transfer and hands the stream to the caller of `open`. */
  | { readonly type: 'write'; readonly end: LocalStreamEndpoint }
  /** The reader's stream ends after this many bytes. */
  | { readonly type: 'expect'; readonly end: LocalStreamEndpoint; readonly sizeBytes: number }
  /** The last effect for every stream. `error` is null after a success. */
  | { readonly type: 'close'; readonly end: LocalStreamEndpoint; readonly error: DwcpError | null };
