/**
 * `{ ...base, ...more }` for paths that every message takes. Node 20 gives a new hidden class to every object that
 * begins with a spread and gains a key. Every later read of that object then misses its inline cache.
 */
export function extended<A extends object, const B extends object>(base: A, more: B): A & B {
  return Object.assign({}, base, more);
}
