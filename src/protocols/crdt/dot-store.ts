/**
 * The live writes of a delta-state CRDT, under one causal context. Every data type is a view of
 * these writes, so all types share one join and can be nested in maps without extra rules.
 */
import { DwcpError } from '../../util/errors.ts';
import { CausalContext, compareDots, type Dot } from './causal-context.ts';
import { canonicalCopy, type Delta, type Entry, type EntryContent } from './delta.ts';

export class DotStore {
  readonly id: string;
  readonly nowMs: () => number;
  readonly #seenDots = new CausalContext();
  readonly #entries = new Set<Entry>();

  constructor(id: string, nowMs: () => number) {
    this.id = id;
    this.nowMs = nowMs;
  }

  get nextDot(): Dot {
    return [this.id, this.#seenDots.lastCountOf(this.id) + 1];
  }

  /** The entries at `path` and below it, sorted by write id (replica, then counter). */
  under(path: readonly string[]): readonly Entry[] {
    return [...this.#entries]
      .filter((entry) => path.every((key, depth) => entry.path[depth] === key))
      .sort((a, b) => compareDots(a.dot, b.dot));
  }

  write(path: readonly string[], content: EntryContent, replacedEntries: readonly Entry[]): Delta {
    return this.#applyLocalChange([{ ...content, path, dot: this.nextDot }], replacedEntries);
  }

  remove(entries: readonly Entry[]): Delta {
    return this.#applyLocalChange([], entries);
  }

  merge(delta: Delta): boolean {
    const [, nextCount] = this.nextDot;
    if (delta.seen.some(([replica, , last]) => replica === this.id && last >= nextCount)) {
      throw new DwcpError(
        'ERR_DWCP_IDENTITY',
        `the calling program gave two copies of a shared document (CRDT) the same id: another copy has written under the id "${this.id}"`,
        {
          hint: 'Give each copy a new id at each start, or omit the id.',
        },
      );
    }
    return this.#join(delta);
  }

  state(): Delta {
    return { entries: this.under([]), seen: this.#seenDots.ranges() };
  }

  #applyLocalChange(entries: readonly Entry[], replacedEntries: readonly Entry[]): Delta {
    const seenContext = new CausalContext(
      [...entries, ...replacedEntries].map(({ dot: [id, count] }) => [id, count, count]),
    );
    const delta = canonicalCopy({ entries, seen: seenContext.ranges() });
    this.#join(delta);
    return delta;
  }

  /**
   * The CRDT join. A write that only one side holds survives, unless the other has seen and removed
   * it.
   */
  #join({ entries, seen: seenRanges }: Delta): boolean {
    const remoteContext = new CausalContext(seenRanges);
    const remoteEntries = new Map(entries.map((entry) => [entry.dot.join(), entry]));
    const removed = [...this.#entries].filter(
      ({ dot }) => remoteContext.has(dot) && !remoteEntries.has(dot.join()),
    );
    const added = [...remoteEntries.values()].filter(({ dot }) => !this.#seenDots.has(dot));
    for (const entry of removed) this.#entries.delete(entry);
    for (const entry of added) this.#entries.add(entry);
    for (const range of seenRanges) this.#seenDots.add(range);
    return removed.length + added.length > 0;
  }
}
