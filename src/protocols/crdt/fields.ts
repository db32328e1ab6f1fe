/**
 * The data types that a key of a map can hold. Each change takes effect at once and returns its delta.
 * A value that is no JSON is refused with `ERR_DWCP_USAGE`, and nothing changes.
 */
import { DwcpError } from '../../util/errors.ts';
import { canonical, type Delta, type Entry, type Json } from './delta.ts';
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
    // A late delta leaves a replica's older sum beside its newest.
    const sums = new Map(this.entries('counter').map(({ dot: [id], value }) => [id, value]));
    return [...sums.values()].reduce((total, sum) => total + sum, 0);
  }

  add(amount: number = 1): Delta {
    const own = this.entries('counter').filter(({ dot: [id] }) => id === this.store.id);
    const value = (own.at(-1)?.value ?? 0) + amount;
    if (Number.isSafeInteger(value))
      return this.store.write(this.path, { kind: 'counter', value }, own);
    throw new DwcpError(
      'ERR_DWCP_USAGE',
      `a counter holds safe integers, and cannot add ${amount}`,
    );
  }
}

/** An observed-remove set: of an add and a concurrent delete, the add wins. Elements are compared by value. */
export class OrSet<T extends Json = Json> extends Field {
  /** In the same order on replicas that have seen the same. */
  get values(): readonly T[] {
    return distinct(this.entries('set')) as T[];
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
    const text = JSON.stringify(canonical(element));
    return this.entries('set').filter(({ value }) => JSON.stringify(value) === text);
  }
}

/** A write replaces all writes that its replica has seen, whatever the clocks say. Concurrent writes all stand. */
export class Register<T extends Json = Json> extends Field {
  /** Read as a multi-value register: more than one value is a conflict, which the next write settles. */
  get values(): readonly T[] {
    return distinct(this.entries('register')) as T[];
  }

  /** Read as a last-writer-wins register: the latest of the concurrent writes, then that of the highest id. */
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

/** Two items never change their order. Items that replicas insert at the same place at once may interleave. */
export class List<T extends Json = Json> extends Field {
  get values(): readonly T[] {
    return this.#items().map(({ value }) => value as T);
  }

  /** `index` is from 0 to the length; others throw `ERR_DWCP_USAGE`. */
  insert(index: number, value: T): Delta {
    const items = this.#items();
    if (index !== items.length && items[index] === undefined) throw outside(index, items.length);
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
    if (item === undefined) throw outside(index, items.length);
    return this.store.remove([item]);
  }

  #items(): readonly (Entry & { kind: 'list' })[] {
    return this.entries('list').sort((a, b) => comparePositions(a.position, b.position));
  }
}

function distinct(entries: readonly Entry[]): Json[] {
  return [...new Map(entries.map(({ value }) => [JSON.stringify(value), value])).values()];
}

function outside(index: number, length: number): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', `a list of ${length} items has no index ${index}`);
}
