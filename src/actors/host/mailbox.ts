/**
 * A message in an actor's mailbox. If it is cancelled, it stays in the queue and is skipped when
 * its turn comes.
 */
export interface MailboxEntry<M> {
  readonly message: M;
  readonly reserved: boolean;
  /** The id of the timer that sent this message, if any. */
  readonly timerId: string | null;
  cancelled: boolean;
  next: MailboxEntry<M> | null;
}

/**
 * First in, first out, bounded for ordinary messages. Reserved messages (completions, timers,
 * terminated) are always accepted, because the actor's own requests bound their number.
 */
export class Mailbox<M> {
  readonly #unreservedCountMax: number;
  #first: MailboxEntry<M> | null = null;
  #last: MailboxEntry<M> | null = null;
  #unreservedCount = 0;
  #deliverableCount = 0;

  constructor(limit: number) {
    this.#unreservedCountMax = limit;
  }

  /** Messages that will still be delivered. */
  get size(): number {
    return this.#deliverableCount;
  }

  /** Queues an ordinary message. Returns false, without queueing it, if the mailbox is full. */
  offer(message: M): boolean {
    if (this.#unreservedCount >= this.#unreservedCountMax) return false;
    this.#unreservedCount += 1;
    this.#push({ message, reserved: false, timerId: null, cancelled: false, next: null });
    return true;
  }

  putReserved(message: M, timerId: string | null = null): MailboxEntry<M> {
    return this.#push({ message, reserved: true, timerId, cancelled: false, next: null });
  }

  cancel(entry: MailboxEntry<M>): void {
    if (entry.cancelled) return;
    entry.cancelled = true;
    this.#deliverableCount -= 1;
  }

  take(): MailboxEntry<M> | null {
    for (;;) {
      const entry = this.#first;
      if (entry === null) return null;
      this.#first = entry.next;
      entry.next = null;
      if (this.#first === null) this.#last = null;
      if (entry.cancelled) continue;
      // Mark the message as cancelled now that it has left the queue, so that a later `cancel` of
      // it does not decrement `#deliverableCount` a second time.
      entry.cancelled = true;
      this.#deliverableCount -= 1;
      if (!entry.reserved) this.#unreservedCount -= 1;
      return entry;
    }
  }

  #push(entry: MailboxEntry<M>): MailboxEntry<M> {
    if (this.#last === null) this.#first = entry;
    else this.#last.next = entry;
    this.#last = entry;
    this.#deliverableCount += 1;
    return entry;
  }
}
