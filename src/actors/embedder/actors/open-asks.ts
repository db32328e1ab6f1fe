/** Matches one host's answers to the messages that this host sent there. */
import type { Refusal } from '../../../protocols/messaging/refusal.ts';
import {
  type Answer,
  QUEUE_LENGTH_MAX,
  type Subject,
  TELL,
} from '../../../protocols/messaging/types.ts';

export class OpenAsks {
  readonly #onRefusedTell: (actor: string, refusal: Refusal) => void;
  readonly #open = new Map<number, (answer: Answer) => void>();
  #last = TELL;

  constructor(onRefusedTell: (actor: string, refusal: Refusal) => void) {
    this.#onRefusedTell = onRefusedTell;
  }

  get isEmpty(): boolean {
    return this.#open.size === 0;
  }

  /** Returns the number of the new ask, or null if too many are open. */
  open(onAnswer: (answer: Answer) => void): number | null {
    if (this.#open.size >= QUEUE_LENGTH_MAX) return null;
    this.#last += 1;
    this.#open.set(this.#last, onAnswer);
    return this.#last;
  }

  forget(ask: number): void {
    this.#open.delete(ask);
  }

  onAnswer({ actor, ask }: Subject, answer: Answer): void {
    if (ask === TELL && !(answer instanceof Uint8Array)) this.#onRefusedTell(actor, answer);
    const onAnswer = this.#open.get(ask);
    this.#open.delete(ask);
    onAnswer?.(answer);
  }

  refuseAll(refusal: Refusal): void {
    for (const onAnswer of this.#open.values()) onAnswer(refusal);
    this.#open.clear();
  }
}
