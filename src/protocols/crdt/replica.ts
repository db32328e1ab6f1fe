/** Maps of replicated data types, and the replica that is the outermost map. */
import { type Delta, type Json, validateDelta } from './delta.ts';
import { Counter, Field, List, OrSet, Register } from './fields.ts';

/**
 * An observed-remove map. A key exists while it holds a live write. Different data types under the
 * same key are independent of each other.
 */
export class OrMap extends Field {
  /** The keys, sorted. */
  get keys(): readonly string[] {
    const keys = this.store.under(this.path).flatMap(({ path }) => path[this.path.length] ?? []);
    return [...new Set(keys)].sort();
  }

  counter(key: string): Counter {
    return new Counter(this.store, this.#pathTo(key));
  }

  set<T extends Json = Json>(key: string): OrSet<T> {
    return new OrSet(this.store, this.#pathTo(key));
  }

  register<T extends Json = Json>(key: string): Register<T> {
    return new Register(this.store, this.#pathTo(key));
  }

  list<T extends Json = Json>(key: string): List<T> {
    return new List(this.store, this.#pathTo(key));
  }

  map(key: string): OrMap {
    return new OrMap(this.store, this.#pathTo(key));
  }

  /**
   * Removes every write under `key` that this replica has seen. Concurrent writes survive. A
   * replica that increments a counter concurrently keeps its entire contribution to that counter.
   */
  delete(key: string): Delta {
    return this.store.remove(this.store.under(this.#pathTo(key)));
  }

  #pathTo(key: string): readonly string[] {
    return [...this.path, String(key)];
  }
}

/** One copy of the data, and its outermost map. */
export class Replica extends OrMap {
  /**
   * Merges a delta or a full state. Merging is commutative and idempotent. Returns true if a write
   * was added or removed. Throws without changing anything: `ERR_DWCP_PROTOCOL` for a malformed
   * delta, and `ERR_DWCP_IDENTITY` if it has writes under this replica's id that this replica did
   * not make.
   */
  merge(delta: Delta): boolean {
    return this.store.merge(validateDelta(delta));
  }

  /**
   * The full state, as one delta. Replicas that have seen the same writes give the same JSON text.
   */
  state(): Delta {
    return this.store.state();
  }
}
