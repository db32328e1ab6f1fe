import type { ChunkName } from '../transport/bulk/frame.ts';

/** Transfers that ended long ago are forgotten. */
const TRANSFERS_MAX = 64;

/** A checker's notes on each transfer. */
export class TransferRecords<T> {
  readonly #make: () => T;
  readonly #transfers = new Map<string, T>();

  constructor(make: () => T) {
    this.#make = make;
  }

  of(name: ChunkName): T {
    const key = keyOf(name);
    let record = this.#transfers.get(key);
    if (record === undefined) {
      record = this.#make();
      this.#transfers.set(key, record);
      const [oldest] = this.#transfers.keys();
      if (this.#transfers.size > TRANSFERS_MAX && oldest !== undefined) {
        this.#transfers.delete(oldest);
      }
    }
    return record;
  }

  forget(name: ChunkName): void {
    this.#transfers.delete(keyOf(name));
  }
}

export function transferText({ transferId, epoch }: ChunkName): string {
  return `transfer ${transferId}, epoch ${epoch}`;
}

function keyOf({ transferId, epoch }: ChunkName): string {
  return `${transferId}/${epoch}`;
}
