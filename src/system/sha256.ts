import { createHash } from 'node:crypto';

/** About a millisecond of hashing and copying. */
const HASH_SLICE_BYTES = 2 ** 19;

/** The SHA-256 hash of `data`, in lower-case hex. It is a `SnapshotHasher`. */
export const sha256Hex: ((data: Uint8Array) => string) & {
  readonly hashIncrementally: typeof hashInSlices;
} = Object.assign((data: Uint8Array) => createHash('sha256').update(data).digest('hex'), {
  hashIncrementally: hashInSlices,
});

function hashInSlices(
  parts: readonly Uint8Array[],
  copyTarget: Uint8Array | null,
  done: (digest: string) => void,
): void {
  const work = hashSteps(parts, copyTarget);
  const next = (): void => {
    const step = work.next();
    if (step.done) done(step.value);
    else setImmediate(next);
  };
  setImmediate(next);
}

function* hashSteps(
  parts: readonly Uint8Array[],
  copyTarget: Uint8Array | null,
): Generator<void, string> {
  const hash = createHash('sha256');
  let [hashedBytes, bytesAtLastYield] = [0, 0];
  for (const part of parts) {
    for (let at = 0; at < part.length; at += HASH_SLICE_BYTES) {
      const slice = part.subarray(at, at + HASH_SLICE_BYTES);
      hash.update(slice);
      copyTarget?.set(slice, hashedBytes);
      hashedBytes += slice.length;
      if (hashedBytes - bytesAtLastYield < HASH_SLICE_BYTES) continue;
      bytesAtLastYield = hashedBytes;
      yield;
    }
  }
  return hash.digest('hex');
}
