/**
 * Remembers which documents the changes were about that a host has dropped. So a watch of quiet
 * documents can resume however busy the others were. To stay bounded, it merges the oldest keys into
 * their collections, and the oldest collections into one position for all.
 */

export const FORGOTTEN_LIMITS = { keys: 16_384, collections: 1024 } as const;

export class ForgottenChanges {
  /** Both maps are in the order of their positions. */
  readonly #latestByKey = new Map<string, number>();
  readonly #latestByCollection = new Map<string, number>();
  #latestOfAny: number;

  /** Nothing is known about the changes up to `position`. */
  constructor(position: number) {
    this.#latestOfAny = position;
  }

  add(key: string, at: number): void {
    const oldKey = setAndEvict(this.#latestByKey, key, at, FORGOTTEN_LIMITS.keys);
    if (oldKey === null) return;
    const oldCollection = setAndEvict(
      this.#latestByCollection,
      collectionOf(oldKey.name),
      oldKey.at,
      FORGOTTEN_LIMITS.collections,
    );
    this.#latestOfAny = oldCollection?.at ?? this.#latestOfAny;
  }

  /** No change after this position is forgotten among the keys that begin with `keyPrefix`. */
  latestOf(keyPrefix: string): number {
    let latest = this.#latestByCollection.get(collectionOf(keyPrefix)) ?? this.#latestOfAny;
    for (const [key, at] of this.#latestByKey) if (key.startsWith(keyPrefix)) latest = at;
    return latest;
  }
}

function collectionOf(key: string): string {
  return key.slice(0, key.indexOf('/'));
}

/** Makes `name` the newest entry. Returns the oldest one if it had to go. */
function setAndEvict(
  positions: Map<string, number>,
  name: string,
  at: number,
  sizeMax: number,
): { readonly name: string; readonly at: number } | null {
  positions.delete(name);
  positions.set(name, at);
  if (positions.size <= sizeMax) return null;
  const [oldestName, oldestAt] = positions.entries().next().value as [string, number];
  positions.delete(oldestName);
  return { name: oldestName, at: oldestAt };
}
