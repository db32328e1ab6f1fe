/** The pending events, whose order a test script chooses, and the pending timers. */

export interface Happening {
  readonly what: string;
  /**
   * Events in the same lane happen in order, such as one channel's messages or one disk's writes.
   */
  readonly lane: string;
  readonly run: () => void;
}

export class Agenda {
  #pending: readonly Happening[] = [];
  readonly #timers = new Map<string, { readonly atUs: number; readonly fire: () => void }>();

  later(lane: string, what: string, run: () => void): void {
    this.#pending = [...this.#pending, { lane, what, run }];
  }

  /**
   * Picks by `choice` among the first events of the lanes that may advance. Null if there is none.
   */
  take(choice: number, mayAdvance: (lane: string) => boolean): Happening | null {
    const ready = this.#pending.filter(
      (item, index) =>
        this.#pending.findIndex((other) => other.lane === item.lane) === index &&
        mayAdvance(item.lane),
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

  /** Removes and returns all pending timers. */
  takeTimers(): readonly (() => void)[] {
    const due = [...this.#timers.values()].map(({ fire }) => fire);
    this.#timers.clear();
    return due;
  }
}
