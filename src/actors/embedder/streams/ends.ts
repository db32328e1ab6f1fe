/** What the writer's and the reader's Node streams have in common. */
import type { EventEmitter } from 'node:events';
import type { StreamTitle } from '../../../protocols/streams/failures.ts';
import type { StreamEnd, StreamsInput } from '../../../protocols/streams/types.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { shown } from '../../../util/input/form.ts';

export interface EndParts {
  readonly end: StreamEnd;
  readonly title: StreamTitle;
  /** Passes an input to the core. It is never refused. */
  readonly report: (input: StreamsInput) => void;
  readonly onException: (error: DwcpError) => void;
}

/**
 * Keeps a stream from ending the process, through an 'error' event that nobody listens to or
 * through a listener that throws.
 */
export function containErrors(stream: EventEmitter, onThrown: (thrown: unknown) => void): void {
  const emit = stream.emit.bind(stream);
  stream.on('error', () => {});
  stream.emit = (event, ...args) => {
    try {
      return emit(event, ...args);
    } catch (thrown) {
      onThrown(thrown);
      return true;
    }
  };
}

export function messageOf(thrown: unknown): string {
  return thrown instanceof Error ? thrown.message : shown(thrown);
}
