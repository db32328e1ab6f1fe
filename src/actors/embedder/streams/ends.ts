/** What the writer's and the reader's Node streams have in common. */
import { EventEmitter } from 'node:events';
import type { Writable } from 'node:stream';
import type { StreamLabel } from '../../../protocols/streams/failures.ts';
import type { LocalStreamEndpoint, StreamsInput } from '../../../protocols/streams/types.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { runGuarded } from '../guarded.ts';

export interface StreamEndDependencies {
  readonly end: LocalStreamEndpoint;
  readonly label: StreamLabel;
  /** Passes an input to the core. It is never refused. */
  readonly sendToCore: (input: StreamsInput) => void;
  readonly isStopped: () => boolean;
  readonly onException: (error: DwcpError) => void;
}

/** The options that a stream needs for `catchStreamErrors`. */
export const CAPTURE_REJECTIONS = { captureRejections: true } as const;

/**
 * Keeps a stream from ending the process, through an 'error' event that nobody listens to or
 * through a listener that throws or rejects.
 */
export function catchStreamErrors(stream: EventEmitter, onThrown: (thrown: unknown) => void): void {
  const emit = stream.emit.bind(stream);
  stream.on('error', () => {});
  stream[EventEmitter.captureRejectionSymbol] = onThrown;
  stream.emit = (event, ...args) => {
    try {
      return emit(event, ...args);
    } catch (thrown) {
      onThrown(thrown);
      return true;
    }
  };
}

/** Does the same for the callbacks of `write` and `end`, which Node may call in a later tick. */
export function catchWriteCallbackErrors(
  stream: Writable,
  onThrown: (thrown: unknown) => void,
): void {
  const guardIfCallback = (argument: unknown): unknown =>
    typeof argument === 'function'
      ? (...results: unknown[]) => runGuarded(() => argument(...results), onThrown)
      : argument;
  const { write, end } = stream;
  stream.write = (...args: unknown[]) => Reflect.apply(write, stream, args.map(guardIfCallback));
  stream.end = (...args: unknown[]) => Reflect.apply(end, stream, args.map(guardIfCallback));
}
