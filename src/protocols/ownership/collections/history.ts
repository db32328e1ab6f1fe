/**
 * The latest changes of the embedder's documents, from which a watch can resume. Each host keeps its
 * own, outside the replicated state. Changes have consecutive positions.
 */
import type { DocumentVersion } from '../../../ports/ownership/collections.ts';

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

  constructor(position: number) {
    this.#position = position;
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
    }
  }

  skipTo(position: number): void {
    this.#position = position;
    this.#changesByPosition.clear();
    this.#characters = 0;
  }

  /** Null unless the history has every change after `position`. */
  after(position: number): readonly KeyChange[] | null {
    if (position < this.#forgottenPosition || position > this.#position) return null;
    return [...this.#changesByPosition.values()].slice(position - this.#forgottenPosition);
  }

  get #forgottenPosition(): number {
    return this.#position - this.#changesByPosition.size;
  }
}

function charactersOf({ key, current }: KeyChange): number {
  return key.length + (current?.text.length ?? 0);
}
