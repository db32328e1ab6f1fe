/** Connections to and from programs of this host whose bytes JavaScript never reads. */
import type { Completion } from '../util/errors.ts';

/** A unix socket's path, or a TCP port of this host. */
export type Place = { readonly path: string } | { readonly host: string; readonly port: number };

export interface LocalConnection {
  /** Valid until `close`; whoever carries the bytes duplicates it. */
  readonly fd: number;
  /** From here on only the transcoder's `fd` may be carried. `onBroken` is called once at most. */
  transcode(onBroken: (reason: string) => void): Transcoder;
  close(): void;
}

/** Encodes what a program writes, and decodes what the peer's transcoder made. */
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
  /** As the program wrote and read them. */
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
