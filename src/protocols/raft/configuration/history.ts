/**
 * The configurations in the log. The latest one is in effect, committed or not. Truncating its
 * entry restores the previous one.
 */
import { assert } from '../../../util/assert.ts';
import type { Configuration, Entry, LogIndex } from '../data.ts';

interface IndexedConfiguration {
  readonly index: LogIndex;
  readonly configuration: Configuration;
}

export class ConfigurationHistory {
  /** Sorted by index and never empty. The first one comes from the snapshot. */
  #history: IndexedConfiguration[];

  constructor(index: LogIndex, configuration: Configuration) {
    this.#history = [{ index, configuration }];
  }

  get current(): Configuration {
    return this.#newest.configuration;
  }
  get currentIndex(): LogIndex {
    return this.#newest.index;
  }

  get #newest(): IndexedConfiguration {
    const newest = this.#history.at(-1);
    assert(newest !== undefined, 'there is always a configuration');
    return newest;
  }

  /** Records the configurations among newly appended entries. Returns true if there were any. */
  recordEntries(entries: readonly Entry[]): boolean {
    let changed = false;
    for (const entry of entries) {
      if (entry.kind !== 'configuration' || entry.index <= this.currentIndex) continue;
      this.#history.push({ index: entry.index, configuration: entry.configuration });
      changed = true;
    }
    return changed;
  }

  truncate(index: LogIndex): boolean {
    const lengthBefore = this.#history.length;
    this.#history = this.#history.filter((indexed, at) => at === 0 || indexed.index < index);
    return this.#history.length < lengthBefore;
  }

  at(index: LogIndex): Configuration {
    const indexed = this.#history.findLast((each) => each.index <= index);
    assert(indexed !== undefined, `the configuration at ${index} is known`);
    return indexed.configuration;
  }

  /** Called when a snapshot replaces the log. */
  reset(index: LogIndex, configuration: Configuration): void {
    this.#history = [{ index, configuration }];
  }

  /** Drops the configurations that were superseded at or before `index`. */
  compact(index: LogIndex): void {
    const first = this.#history.findLastIndex((each) => each.index <= index);
    if (first > 0) this.#history = this.#history.slice(first);
  }
}
