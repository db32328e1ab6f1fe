/**
 * The slow model of the replicated data types. The model keeps every change with the writes that the change undid, and
 * reads by the definition: a write stands unless a known change undid it.
 */
export const KEYS = ['x', 'y'] as const;
export const CHANGE_TYPES = ['add', 'delete', 'write', 'erase', 'count', 'insert', 'cut'] as const;

export interface Wish {
  readonly type: (typeof CHANGE_TYPES)[number];
  /** The key of a map; of a count, the replica that counts. */
  readonly key: string;
  /** The element, value or item; of a count, the sum of its replica so far. */
  readonly value: number;
}

interface Change extends Wish {
  readonly number: number;
  readonly undid: readonly number[];
}

export class Changes {
  readonly #all: Change[] = [];

  get count(): number {
    return this.#all.length;
  }

  /** The number of the new change, made by a replica that knows the changes `known`. */
  make(wish: Wish, known: ReadonlySet<number>): number {
    const undid = this.standing(known)
      .filter((write) => undoes(wish, write))
      .map(({ number }) => number);
    return this.#all.push({ number: this.count, undid, ...wish }) - 1;
  }

  /** The oldest first. */
  standing(known: ReadonlySet<number>): readonly Change[] {
    const changes = this.#all.filter(({ number }) => known.has(number));
    const undone = new Set(changes.flatMap(({ undid }) => undid));
    return changes.filter(({ number }) => !undone.has(number));
  }
}

function undoes({ type, key, value }: Wish, write: Wish): boolean {
  if (type === 'insert' || key !== write.key) return false;
  if (type === 'erase') return true;
  if (type === 'write' || type === 'count') return write.type === type;
  return write.type === (type === 'cut' ? 'insert' : 'add') && write.value === value;
}
