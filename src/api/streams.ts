/** Byte streams of any length between hosts, over the native transport. */
import type { Readable, Writable } from 'node:stream';
import type { CallOptions } from '../util/pending-calls.ts';

/** Opens streams to other hosts, and accepts theirs. */
export interface Streams {
  /**
   * Opens a stream to the handler that `host` has for `name`. The stream finishes only after that
   * handler has read every byte and has succeeded. `timeoutMs` limits the opening, while `signal`
   * also destroys the open stream. Without `timeoutMs`, it waits 10 s for a link that is down.
   * `header` is a JSON value of at most 4 KiB for the handler.
   */
  open(
    host: string,
    name: string,
    options?: CallOptions & { readonly header?: unknown },
  ): Promise<Writable>;
  /**
   * Calls `handler` for each stream that a host opens under `name`. The stream fails at both ends
   * if the handler throws, rejects, or returns and leaves the stream unread. A name has one handler
   * at a time. Returns a function that stops accepting new streams. `signal` does that too, and
   * also fails the handler's open streams.
   */
  accept(
    name: string,
    handler: (incoming: IncomingStream) => unknown,
    options?: Pick<CallOptions, 'signal'>,
  ): () => void;
}

/** What the handler of a stream gets. */
export interface IncomingStream {
  /** The authenticated sender. */
  readonly from: string;
  /** The JSON value that the sender passed to `open`, if any. Check it before you use it. */
  readonly header?: unknown;
  /** Emits 'end' only after every byte that was written. A failure destroys it with an error. */
  readonly stream: Readable;
}
