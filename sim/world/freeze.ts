/**
 * Messages are passed by reference for speed, although a real receiver would get a copy. Freezing
 * them makes a receiver's write throw instead of changing the sender's data. Maps, sets and byte
 * arrays cannot be frozen.
 */
export function deepFreeze(value: unknown): void {
  if (typeof value !== 'object' || value === null || Object.isFrozen(value)) return;
  if (ArrayBuffer.isView(value) || value instanceof Map || value instanceof Set) return;
  Object.freeze(value);
  for (const item of Object.values(value)) deepFreeze(item);
}
