/**
 * A simple reference model of the CRDTs. It stores every change with the writes that it overrode,
 * and reads by the definition: a write is visible unless a known change overrode it.
 */
export const KEYS = ['x', 'y'] as const;
export const CHANGE_TYPES = ['add', 'delete', 'write', 'erase', 'count', 'insert', 'cut'] as const;

export interface ChangeRequest {
  readonly type: (typeof CHANGE_TYPES)[number];
  /** The map key. For a counter, the id of the replica that counts. */
  readonly key: string;
  /** The element, value or item. For a counter, that replica's sum so far. */
  readonly value: number;
}

interface Change extends ChangeRequest {
  readonly number: number;
  readonly undid: readonly number[];
}

export class Changes {
  readonly #all: Change[] = [];

  get count(): number {
    return this.#all.length;
  }

  /** Records a change by a replica that knows the changes `known`, and returns its number. */
  make(request: ChangeRequest, known: ReadonlySet<number>): number {
    const undid = this.effectiveChanges(known)
      .filter((write) => undoes(request, write))
      .map(({ number }) => number);
    return this.#all.push({ number: this.count, undid, ...request }) - 1;
  }

  /** The known changes that no known change overrode, oldest first. */
  effectiveChanges(known: ReadonlySet<number>): readonly Change[] {
    const changes = this.#all.filter(({ number }) => known.has(number));
    const undone = new Set(changes.flatMap(({ undid }) => undid));
    return changes.filter(({ number }) => !undone.has(number));
  }
}

function undoes({ type, key, value }: ChangeRequest, write: ChangeRequest): boolean {
  if (type === 'insert' || key !== write.key) return false;
  if (type === 'erase') return true;
  if (type === 'write' || type === 'count') return write.type === type;
  return write.type === (type === 'cut' ? 'insert' : 'add') && write.value === value;
}
