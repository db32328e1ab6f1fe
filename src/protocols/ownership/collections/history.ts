/**
 * The latest changes of the embedder's documents, from which a watch can resume. Each host keeps its
 * own, outside the replicated state. Changes have consecutive positions.
 */
import type { DocumentVersion } from '../../../ports/ownership/collections.ts';
import { ForgottenChanges } from './forgotten.ts';

export interface KeyChange {
  readonly key: string;
  /** Null if the document was deleted. */
  readonly current: DocumentVersion | null;
  readonly at: number;
}

export const HISTORY_LIMITS = { changes: 16_384, characters: 16 * 2 ** 20 } as const;

export class ChangeHistory {
  readonly #changesByPosition = new Map<number, KeyChange>();
  #position: number;
  #characters = 0;
  #forgotten: ForgottenChanges;
  /** What the position 0, before any change, stands for. */
  #origin = 0;

  constructor(position: number) {
    this.#position = position;
    this.#forgotten = new ForgottenChanges(position);
  }

  /** That of the latest change. */
  get position(): number {
    return this.#position;
  }

  add(change: KeyChange): void {
    this.#position = change.at;
    this.#changesByPosition.set(change.at, change);
    this.#characters += charactersOf(change);
    const { changes, characters } = HISTORY_LIMITS;
    while (this.#changesByPosition.size > changes || this.#characters > characters) {
      const oldest = this.#changesByPosition.get(this.#forgottenPosition + 1) as KeyChange;
      this.#changesByPosition.delete(oldest.at);
      this.#characters -= charactersOf(oldest);
      this.#forgotten.add(oldest.key, oldest.at);
    }
  }

  skipTo(position: number): void {
    this.#position = position;
    this.#changesByPosition.clear();
    this.#characters = 0;
    this.#forgotten = new ForgottenChanges(position);
  }

  /** The cluster's very first change follows `origin`. */
  beginAt(origin: number): void {
    this.skipTo(origin);
    this.#origin = origin;
  }

  /** The changes after `position` of the keys that begin with `keyPrefix`. Null if one may be missing. */
  after(position: number, keyPrefix: string): readonly KeyChange[] | null {
    const from = position || this.#origin;
    if (from < this.#forgotten.latestOf(keyPrefix) || from > this.#position) return null;
    return [...this.#changesByPosition.values()].filter(
      ({ key, at }) => at > from && key.startsWith(keyPrefix),
    );
  }

  get #forgottenPosition(): number {
    return this.#position - this.#changesByPosition.size;
  }
}

function charactersOf({ key, current }: KeyChange): number {
  return key.length + (current?.text.length ?? 0);
}
