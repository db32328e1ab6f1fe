/** One call of `streams.accept`: its handler, and the open streams that its signal ends. */
import type { SupersededCheck } from '../restart-tracker.ts';
import type { StreamHandler, StreamReader } from './reader.ts';

export interface AcceptorDependencies {
  readonly handler: StreamHandler;
  readonly signal: AbortSignal | undefined;
  readonly isSuperseded: SupersededCheck;
  readonly unregister: () => void;
}

export class Acceptor {
  readonly handler: StreamHandler;
  readonly isSuperseded: SupersededCheck;
  readonly #signal: AbortSignal | undefined;
  readonly #unregister: () => void;
  readonly #readers = new Set<StreamReader>();
  #isAccepting = true;

  constructor({ handler, signal, isSuperseded, unregister }: AcceptorDependencies) {
    this.isSuperseded = isSuperseded;
    this.handler = handler;
    this.#signal = signal;
    this.#unregister = unregister;
    signal?.addEventListener('abort', this.#onAbort);
  }

  /** Stops accepting. The open streams go on. */
  close(): void {
    if (this.#isAccepting) this.#unregister();
    this.#isAccepting = false;
    this.#removeAbortListenerIfDone();
  }

  opened(reader: StreamReader): void {
    this.#readers.add(reader);
  }

  onReaderClosed(reader: StreamReader): void {
    this.#readers.delete(reader);
    this.#removeAbortListenerIfDone();
  }

  readonly #onAbort = (): void => {
    this.close();
    for (const reader of this.#readers) reader.abort(this.#signal?.reason);
  };

  #removeAbortListenerIfDone(): void {
    if (this.#isAccepting || this.#readers.size > 0) return;
    this.#signal?.removeEventListener('abort', this.#onAbort);
  }
}
