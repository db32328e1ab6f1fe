/** Byte streams of any length between hosts, over the native transport. */
import type { Readable, Writable } from 'node:stream';
import type { CallOptions } from '../util/open-calls.ts';

export interface Streams {
  /**
   * Opens a stream to the handler that `host` has for `name`. The stream finishes only after that
   * handler has read every byte and has succeeded. `timeoutMs` limits the opening, while `signal`
   * also destroys the open stream.
   */
  open(host: string, name: string, options?: CallOptions): Promise<Writable>;
  /**
   * Calls `handler` for each stream that a host opens under `name`. If it throws or rejects, the
   * stream fails at both ends. Returns a function that stops accepting new streams.
   */
  accept(name: string, handler: (incoming: IncomingStream) => unknown): () => void;
}

export interface IncomingStream {
  /** The authenticated sender. */
  readonly from: string;
  readonly stream: Readable;
}
