/** Maps of replicated data types, and the replica that is the outermost map. */
import { acceptDelta, type Delta, type Json } from './delta.ts';
import { Counter, Field, List, OrSet, Register } from './fields.ts';

/**
 * An observed-remove map. A key exists while something is written under it. Types under the same key do not see each
 * other.
 */
export class OrMap extends Field {
  /** Sorted. */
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
   * Removes all that this replica has seen under `key`. Concurrent writes stay. A replica that adds to a counter
   * concurrently keeps its whole share of that counter.
   */
  delete(key: string): Delta {
    return this.store.remove(this.store.under(this.#pathTo(key)));
  }

  #pathTo(key: string): readonly string[] {
    return [...this.path, String(key)];
  }
}

export class Replica extends OrMap {
  /**
   * Takes in a delta or a whole state, in any order and any number of times. True when a write came or went.
   * Throws, and changes nothing: `ERR_DWCP_PROTOCOL` for what is no delta, `ERR_DWCP_IDENTITY` for a delta with writes
   * under this replica's id that this replica has not made.
   */
  merge(delta: Delta): boolean {
    return this.store.merge(acceptDelta(delta));
  }

  /** All deltas so far as one. Replicas that have seen the same give the same JSON text. */
  state(): Delta {
    return this.store.state();
  }
}
