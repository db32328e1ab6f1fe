/**
 * The data types that a map key can hold. Each change takes effect at once and returns its delta. A
 * value that is not JSON is rejected with `ERR_DWCP_USAGE`, and nothing changes.
 */
import { DwcpError } from '../../util/errors.ts';
import { canonicalCopy, type Delta, type Entry, type Json } from './delta.ts';
import type { DotStore } from './dot-store.ts';
import { comparePositions, positionBetween } from './position.ts';

export abstract class Field {
  protected readonly store: DotStore;
  protected readonly path: readonly string[];

  constructor(store: DotStore, path: readonly string[]) {
    this.store = store;
    this.path = path;
  }

  protected entries<K extends Entry['kind']>(kind: K): (Entry & { kind: K })[] {
    return this.store
      .under(this.path)
      .filter(
        (entry): entry is Entry & { kind: K } =>
          entry.kind === kind && entry.path.length === this.path.length,
      );
  }
}

/** Counts up and down in integers. Concurrent changes all count. */
export class Counter extends Field {
  get value(): number {
    // Each entry is one replica's running total. If deltas arrived out of order, a replica may have
    // several entries, and only its latest one counts.
    const totalByReplica = new Map(
      this.entries('counter').map(({ dot: [id], value }) => [id, value]),
    );
    return [...totalByReplica.values()].reduce((total, sum) => total + sum, 0);
  }

  add(amount: number = 1): Delta {
    const ownEntries = this.entries('counter').filter(({ dot: [id] }) => id === this.store.id);
    const value = (ownEntries.at(-1)?.value ?? 0) + amount;
    if (Number.isSafeInteger(value))
      return this.store.write(this.path, { kind: 'counter', value }, ownEntries);
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `invalid change to a replicated counter: a counter holds safe integers, and cannot add ${amount}`,
      {
        hint: 'Fix the calling program: add a whole number that keeps the total within Number.MAX_SAFE_INTEGER.',
      },
    );
  }
}

/** An observed-remove set: an add wins over a concurrent delete. Elements are compared by value. */
export class OrSet<T extends Json = Json> extends Field {
  /** The order is the same on all replicas that have seen the same writes. */
  get values(): readonly T[] {
    return distinctValues(this.entries('set')) as T[];
  }

  has(element: T): boolean {
    return this.#entriesOf(element).length > 0;
  }

  add(element: T): Delta {
    return this.store.write(this.path, { kind: 'set', value: element }, this.#entriesOf(element));
  }

  delete(element: T): Delta {
    return this.store.remove(this.#entriesOf(element));
  }

  #entriesOf(element: T): readonly Entry[] {
    const text = JSON.stringify(canonicalCopy(element));
    return this.entries('set').filter(({ value }) => JSON.stringify(value) === text);
  }
}

/**
 * A write replaces all writes that its replica has seen, regardless of clocks. Concurrent writes
 * are all kept.
 */
export class Register<T extends Json = Json> extends Field {
  /**
   * All concurrently written values (multi-value semantics). More than one means a conflict, which
   * the next write resolves.
   */
  get values(): readonly T[] {
    return distinctValues(this.entries('register')) as T[];
  }

  /**
   * The value with the latest timestamp (last writer wins). The highest replica id breaks a tie.
   */
  get value(): T | undefined {
    return this.entries('register')
      .sort((a, b) => a.atMs - b.atMs)
      .at(-1)?.value as T | undefined;
  }

  set(value: T): Delta {
    const content = { kind: 'register', value, atMs: this.store.nowMs() } as const;
    return this.store.write(this.path, content, this.entries('register'));
  }
}

/**
 * A sequence CRDT. Items never change their relative order, but concurrent insertions at the same
 * position may interleave.
 */
export class List<T extends Json = Json> extends Field {
  get values(): readonly T[] {
    return this.#items().map(({ value }) => value as T);
  }

  /** Throws `ERR_DWCP_USAGE` unless `index` is between 0 and the length, inclusive. */
  insert(index: number, value: T): Delta {
    const items = this.#items();
    if (index !== items.length && items[index] === undefined)
      throw indexOutOfRangeError(index, items.length);
    const [before, after] = [items[index - 1]?.position ?? [], items[index]?.position ?? []];
    const position = positionBetween(before, after, this.store.nextDot);
    return this.store.write(this.path, { kind: 'list', value, position }, []);
  }

  push(value: T): Delta {
    return this.insert(this.entries('list').length, value);
  }

  /** An index without an item throws `ERR_DWCP_USAGE`. */
  delete(index: number): Delta {
    const items = this.#items();
    const item = items[index];
    if (item === undefined) throw indexOutOfRangeError(index, items.length);
    return this.store.remove([item]);
  }

  #items(): readonly (Entry & { kind: 'list' })[] {
    return this.entries('list').sort((a, b) => comparePositions(a.position, b.position));
  }
}

function distinctValues(entries: readonly Entry[]): Json[] {
  return [...new Map(entries.map(({ value }) => [JSON.stringify(value), value])).values()];
}

function indexOutOfRangeError(index: number, length: number): DwcpError {
  return new DwcpError(
    'ERR_DWCP_USAGE',
    `invalid position in a replicated list: a list of ${length} items has no index ${index}`,
    { hint: 'Fix the calling program: check the index against the length of the list.' },
  );
}
