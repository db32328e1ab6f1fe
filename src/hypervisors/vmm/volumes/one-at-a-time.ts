/** Runs the work for each key in the order of the calls. */
export class OneAtATime {
  readonly #last = new Map<string, Promise<unknown>>();

  run<T>(key: string, work: () => Promise<T>): Promise<T> {
    const working = (this.#last.get(key) ?? Promise.resolve()).then(work, work);
    this.#last.set(key, working);
    return working.finally(() => this.#last.get(key) === working && this.#last.delete(key));
  }
}
