/** Matches one host's answers to the messages that this host sent there. */
import type { Refusal } from '../../../protocols/messaging/refusal.ts';
import {
  type MessageHeader,
  NO_REPLY_ASK_ID,
  QUEUE_LENGTH_MAX,
  type ReplyOrRefusal,
} from '../../../protocols/messaging/types.ts';

export class OpenAsks {
  readonly #onRefusedTell: (actor: string, refusal: Refusal) => void;
  readonly #callbacksByAskId = new Map<number, (answer: ReplyOrRefusal) => void>();
  #lastAskId = NO_REPLY_ASK_ID;

  constructor(onRefusedTell: (actor: string, refusal: Refusal) => void) {
    this.#onRefusedTell = onRefusedTell;
  }

  get isEmpty(): boolean {
    return this.#callbacksByAskId.size === 0;
  }

  /** Returns the number of the new ask, or null if too many are open. */
  open(onAnswer: (answer: ReplyOrRefusal) => void): number | null {
    if (this.#callbacksByAskId.size >= QUEUE_LENGTH_MAX) return null;
    this.#lastAskId += 1;
    this.#callbacksByAskId.set(this.#lastAskId, onAnswer);
    return this.#lastAskId;
  }

  forget(ask: number): void {
    this.#callbacksByAskId.delete(ask);
  }

  onAnswer({ actor, ask }: MessageHeader, answer: ReplyOrRefusal): void {
    if (ask === NO_REPLY_ASK_ID && !(answer instanceof Uint8Array))
      this.#onRefusedTell(actor, answer);
    const onAnswer = this.#callbacksByAskId.get(ask);
    this.#callbacksByAskId.delete(ask);
    onAnswer?.(answer);
  }

  refuseAll(refusal: Refusal): void {
    for (const onAnswer of this.#callbacksByAskId.values()) onAnswer(refusal);
    this.#callbacksByAskId.clear();
  }
}
