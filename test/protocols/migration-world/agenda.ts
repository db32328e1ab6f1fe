/** What may happen next where a script decides the order, and the timers that wait. */

export interface Happening {
  readonly what: string;
  /** Things of one lane happen in order: a channel's messages, a disk's writes. */
  readonly lane: string;
  readonly run: () => void;
}

export class Agenda {
  #pending: readonly Happening[] = [];
  readonly #timers = new Map<string, { readonly atUs: number; readonly fire: () => void }>();

  later(lane: string, what: string, run: () => void): void {
    this.#pending = [...this.#pending, { lane, what, run }];
  }

  /** The chosen one of the first of each lane that may move; null when there is none. */
  take(choice: number, mayMove: (lane: string) => boolean): Happening | null {
    const ready = this.#pending.filter(
      (item, index) =>
        this.#pending.findIndex((other) => other.lane === item.lane) === index &&
        mayMove(item.lane),
    );
    const chosen = ready[choice % Math.max(1, ready.length)];
    if (chosen === undefined) return null;
    this.#pending = this.#pending.filter((item) => item !== chosen);
    return chosen;
  }

  drop(isLost: (lane: string) => boolean): void {
    this.#pending = this.#pending.filter(({ lane }) => !isLost(lane));
  }

  dueAtUs(key: string): number | null {
    return this.#timers.get(key)?.atUs ?? null;
  }

  setTimer(key: string, atUs: number, fire: () => void): void {
    this.#timers.set(key, { atUs, fire });
  }

  cancelTimer(key: string): void {
    this.#timers.delete(key);
  }

  cancelTimersOf(prefix: string): void {
    for (const key of [...this.#timers.keys()]) {
      if (key.startsWith(prefix)) this.#timers.delete(key);
    }
  }

  /** All timers that wait; they wait no more. */
  takeTimers(): readonly (() => void)[] {
    const due = [...this.#timers.values()].map(({ fire }) => fire);
    this.#timers.clear();
    return due;
  }
}
