/** The checkers' view of a replica's log: the terms and memberships that its effects wrote, durable or not. */
import type {
  Configuration,
  ConfigurationEntry,
  Entry,
  Snapshot,
} from '../../src/protocols/raft/data.ts';
import type { Restored } from '../../src/protocols/raft/types.ts';
import { assert } from '../../src/util/assert.ts';
import type { LogEnd } from '../checkers/raft/checker.ts';

export class WrittenLog {
  /** The index of the first of `#terms`. */
  readonly #from: number;
  readonly #terms: number[];
  readonly #snapshot: Snapshot;
  readonly #changes: ConfigurationEntry[] = [];

  constructor({
    snapshot,
    compacted,
    entries,
  }: Pick<Restored, 'snapshot' | 'compacted' | 'entries'>) {
    const base = compacted ?? snapshot;
    this.#from = base.index;
    this.#terms = [base.term];
    this.#snapshot = snapshot;
    for (const entry of entries) this.write(entry);
  }

  get last(): LogEnd {
    return { index: this.#from + this.#terms.length - 1, term: this.#terms.at(-1) ?? 0 };
  }

  get configuration(): Configuration {
    return (this.#changes.at(-1) ?? this.#snapshot).configuration;
  }

  termAt(index: number): number | null {
    return this.#terms[index - this.#from] ?? null;
  }

  /** An entry replaces all entries from its index on. */
  write(entry: Entry): void {
    const at = entry.index - this.#from;
    assert(at > 0 && at <= this.#terms.length, 'entries are written without a gap');
    if (at < this.#terms.length) this.#terms.length = at;
    this.#terms.push(entry.term);
    while ((this.#changes.at(-1)?.index ?? 0) >= entry.index) this.#changes.pop();
    if (entry.kind === 'configuration') this.#changes.push(entry);
  }
}
