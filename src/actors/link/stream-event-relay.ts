import type { BulkStream, BulkStreamEvent } from '../../ports/transport.ts';

/**
 * A stream allows only one subscriber, but an accepted stream passes from the transport, which
 * reads the peer's name, to that peer's link. This adapter keeps a close event from being lost in
 * between.
 */
export class StreamEventRelay {
  readonly stream: BulkStream;
  #eventHandler: (event: BulkStreamEvent) => void;
  #closeEvent: BulkStreamEvent | null = null;

  constructor(stream: BulkStream, target: (event: BulkStreamEvent) => void) {
    this.stream = stream;
    this.#eventHandler = target;
    stream.subscribe((event) => {
      if (event.type === 'closed') this.#closeEvent = event;
      this.#eventHandler(event);
    });
  }

  setEventHandler(target: (event: BulkStreamEvent) => void): void {
    this.#eventHandler = target;
    if (this.#closeEvent !== null) target(this.#closeEvent);
  }
}
