const QUEUE_LENGTH_MAX = 1024;

/** Runs the work for each key in the order of the calls. Rejects once too much waits for one key. */
export class KeyedSerialQueue {
  readonly #queues = new Map<string, { last: Promise<unknown>; length: number }>();

  async run<T>(key: string, work: () => Promise<T>): Promise<T> {
    const queue = this.#queues.get(key) ?? { last: Promise.resolve(), length: 0 };
    if (queue.length === QUEUE_LENGTH_MAX)
      throw new Error(`${QUEUE_LENGTH_MAX} calls wait for its storage`);
    const pendingResult = queue.last.then(work, work);
    queue.last = pendingResult;
    queue.length += 1;
    this.#queues.set(key, queue);
    try {
      return await pendingResult;
    } finally {
      queue.length -= 1;
      if (queue.length === 0) this.#queues.delete(key);
    }
  }
}
