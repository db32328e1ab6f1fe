/** From this length on, comparing four bytes at a time pays for creating two DataViews. */
const WORD_COMPARE_BYTES_MIN = 512;

export function areBytesEqual(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) return true;
  const { length } = a;
  if (length !== b.length) return false;
  let at = 0;
  if (length >= WORD_COMPARE_BYTES_MIN) {
    const left = new DataView(a.buffer, a.byteOffset, length);
    const right = new DataView(b.buffer, b.byteOffset, length);
    while (at + 4 <= length && left.getInt32(at, true) === right.getInt32(at, true)) at += 4;
  }
  while (at < length && a[at] === b[at]) at += 1;
  return at === length;
}
