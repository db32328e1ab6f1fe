/** The store that a bench replicates: keys and values, as in etcd, and a count of applied operations. */
import type { Application } from '../../../src/protocols/consensus/application.ts';
import { assert } from '../../../src/util/assert.ts';
import { operationOf } from './load.ts';
import { type AppliedCount, PutRequest, Snapshot } from './wire.ts';

export class KvStore implements Application {
  readonly #values = new Map<string, Uint8Array>();
  count: AppliedCount = { revision: 0, valueBytes: 0, operationSum: 0 };

  get(key: Uint8Array): Uint8Array | null {
    return this.#values.get(Buffer.from(key).toString()) ?? null;
  }

  execute(command: Uint8Array): Uint8Array {
    const { key, value } = PutRequest.decode(command);
    const operation = operationOf(value, value.length);
    assert(operation !== null, 'a value arrives as it was put');
    this.#keep(key, value);
    this.count = {
      revision: this.count.revision + 1,
      valueBytes: this.count.valueBytes + value.length,
      operationSum: this.count.operationSum + operation,
    };
    return new Uint8Array(1);
  }

  encode(): Uint8Array {
    const pairs = [...this.#values].map(([key, value]) => ({ key: Buffer.from(key), value }));
    return Snapshot.encode({ ...this.count, pairs });
  }

  restore(bytes: Uint8Array): void {
    const { revision, valueBytes, operationSum, pairs } = Snapshot.decode(bytes);
    this.count = { revision, valueBytes, operationSum };
    this.#values.clear();
    for (const { key, value } of pairs) this.#keep(key, value);
  }

  /** Stores a copy, because the bytes belong to the log. Reuses the old value's buffer if it fits. */
  #keep(key: Uint8Array, value: Uint8Array): void {
    const known = this.get(key);
    if (known?.length === value.length) known.set(value);
    else this.#values.set(Buffer.from(key).toString(), new Uint8Array(value));
  }
}
