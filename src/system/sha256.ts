import { createHash } from 'node:crypto';

/** About a millisecond of hashing and copying. */
const SLICE_BYTES = 2 ** 19;

/** The SHA-256 hash of `data`, in lower-case hex. It is a `SnapshotDigest`. */
export const sha256Hex: ((data: Uint8Array) => string) & { readonly inSlices: typeof inSlices } =
  Object.assign((data: Uint8Array) => createHash('sha256').update(data).digest('hex'), {
    inSlices,
  });

function inSlices(
  parts: readonly Uint8Array[],
  into: Uint8Array | null,
  done: (digest: string) => void,
): void {
  const work = hashSteps(parts, into);
  const next = (): void => {
    const step = work.next();
    if (step.done) done(step.value);
    else setImmediate(next);
  };
  setImmediate(next);
}

function* hashSteps(
  parts: readonly Uint8Array[],
  into: Uint8Array | null,
): Generator<void, string> {
  const hash = createHash('sha256');
  let [doneBytes, pausedAt] = [0, 0];
  for (const part of parts) {
    for (let at = 0; at < part.length; at += SLICE_BYTES) {
      const slice = part.subarray(at, at + SLICE_BYTES);
      hash.update(slice);
      into?.set(slice, doneBytes);
      doneBytes += slice.length;
      if (doneBytes - pausedAt < SLICE_BYTES) continue;
      pausedAt = doneBytes;
      yield;
    }
  }
  return hash.digest('hex');
}
