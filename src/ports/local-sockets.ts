/**
 * Connections to and from programs on this host. JavaScript sees only the bytes that pass through a
 * `tap`.
 */
import type { Completion } from '../util/errors.ts';

/** A unix socket's path, or a TCP port of this host. */
export type SocketAddress =
  | { readonly path: string }
  | { readonly host: string; readonly port: number };

/**
 * Inspects a piece of a connection's data, which is held back until `pass` is called: with null to
 * forward it, or with a reason to break the connection.
 */
export type DataInspector = (piece: Uint8Array, pass: (objection: string | null) => void) => void;

export interface LocalConnection {
  /** The connection's descriptor, which a transfer duplicates; -1 once it is closed or broken. */
  readonly fd: number;
  /**
   * If set, all of the local program's output must pass this check before it is sent to the peer.
   */
  readonly outputInspector?: DataInspector;
  /**
   * Routes one direction of the connection through `inspect`, and returns the descriptor that replaces
   * `fd` for that direction. `onEnd` gets null once end-of-file was forwarded, or a reason when the
   * direction breaks.
   */
  tap(
    direction: 'fromProgram' | 'toProgram',
    inspect: DataInspector,
    onEnd: (reason: string | null) => void,
  ): number;
  /**
   * Starts a transcoder, which encodes the program's output and decodes its input. It reads from
   * `readFd`, which is `fd` or a result of `tap`. From then on only the transcoder's `fd` may be
   * relayed to the peer. `onBroken` is called at most once.
   */
  startTranscoder(readFd: number, onBroken: (reason: string) => void): Transcoder;
  close(): void;
}

/** Encodes the local program's output, and decodes the output of the peer's transcoder. */
export interface Transcoder {
  /** The descriptor that carries the encoded data. Valid until `close`, as is `counters`. */
  readonly fd: number;
  counters(): TranscoderCounters;
  close(): void;
}

/**
 * What a relayed connection is carrying. `silent`: neither program has sent anything yet.
 * `handshake` and `disk`: NBD's negotiation and its requests, where the local program is an NBD
 * client. `stream`: any other data.
 */
export type RelayStage = 'silent' | 'handshake' | 'disk' | 'stream';

export interface TranscoderCounters {
  readonly stage: RelayStage;
  /** Byte counts as the local program sees them, without encoding. */
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /**
   * Pages that were not sent: zero pages, pages in the peer's cache, and pages that a write did not
   * change.
   */
  readonly zeroPages: number;
  readonly knownPages: number;
  readonly unchangedPages: number;
  /** NBD writes that this host acknowledged to the local client without waiting for the peer. */
  readonly earlyWrites: number;
}

export interface LocalSockets {
  /**
   * Accepts connections from local programs. Unauthorised clients never reach `onConnection`. A
   * stale Unix socket at the same path is replaced.
   */
  listen(
    address: SocketAddress,
    onConnection: (connection: LocalConnection) => void,
    done: Completion<{ close(): void }>,
  ): void;
  dial(address: SocketAddress, done: Completion<LocalConnection>): void;
}
