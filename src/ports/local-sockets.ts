/** Connections to and from programs of this host. JavaScript reads no byte but the answers that pass a tap. */
import type { Completion } from '../util/errors.ts';

/** A unix socket's path, or a TCP port of this host. */
export type Place = { readonly path: string } | { readonly host: string; readonly port: number };

/** The piece waits until `pass` is called: with null to go on, or with the reason that breaks the connection. */
export type Look = (piece: Uint8Array, pass: (objection: string | null) => void) => void;

export interface LocalConnection {
  /** -1 once the connection is closed or broken. A transfer takes its own duplicate. */
  readonly fd: number;
  /** Has to see all that the program writes, before the peer does. */
  readonly gate?: Look;
  /**
   * Leads one direction past `look`, and returns the descriptor that replaces `fd` for that direction.
   * `onEnd` gets null once the direction's end was passed on, and a reason when the direction breaks.
   */
  tap(way: 'fromProgram' | 'toProgram', look: Look, onEnd: (reason: string | null) => void): number;
  /**
   * Reads the program from `readFd`: `fd` or a tap. From here on only the transcoder's `fd` may be carried.
   * `onBroken` is called once at most.
   */
  transcode(readFd: number, onBroken: (reason: string) => void): Transcoder;
  close(): void;
}

/** Encodes the local program's output, and decodes the output of the peer's transcoder. */
export interface Transcoder {
  /** Valid until `close`, like `counters`. */
  readonly fd: number;
  counters(): CarriedCounters;
  close(): void;
}

/** `silent`: neither program has spoken. `handshake` and `disk`: the program here is an NBD client. */
export type Stage = 'silent' | 'handshake' | 'disk' | 'stream';

export interface CarriedCounters {
  readonly stage: Stage;
  /** Byte counts as the local program sees them, without encoding. */
  readonly sentBytes: number;
  readonly receivedBytes: number;
  /** Pages that were left out: zeros, pages in the peer's cache, and pages that a write did not change. */
  readonly zeroPages: number;
  readonly knownPages: number;
  readonly unchangedPages: number;
  /** Writes that were answered on this host. */
  readonly earlyWrites: number;
}

export interface LocalSockets {
  /** Strangers never reach `onConnection`. A unix socket replaces a socket that nobody listens on any more. */
  listen(
    place: Place,
    onConnection: (connection: LocalConnection) => void,
    done: Completion<{ close(): void }>,
  ): void;
  dial(place: Place, done: Completion<LocalConnection>): void;
}
