/** Measures how fast this host could encode pages. */
import { availableParallelism, loadavg } from 'node:os';
import { encodeSample } from '../native.ts';
import type { EncoderCapacity } from '../ports/transport.ts';

const SAMPLE_BYTES = 256 * 2 ** 10;
/** The first run also pays for the codec's memory. */
const SAMPLE_RUNS = 3;
/** The cheapest codec decides whether encoding can keep up at all. */
const POLICY = { kind: 'fixed', codec: 'lz4', level: 1 } as const;

let bytesPerSecPerCore: number | undefined;

export function measureEncoderCapacity(threadsMax: number): EncoderCapacity {
  const idleCores = Math.max(0, availableParallelism() - (loadavg()[0] ?? 0));
  return { bytesPerSecPerCore: lz4BytesPerSec(), idleCores, threadsMax };
}

/** Of one core. The first call takes a few milliseconds. */
export function lz4BytesPerSec(): number {
  bytesPerSecPerCore ??= measureCore();
  return bytesPerSecPerCore;
}

/** In processor time, which other load on the host does not lengthen. */
function measureCore(): number {
  const sample = { pages: heapLikePages(), policy: POLICY, chunkBytes: SAMPLE_BYTES };
  const timesUs = Array.from(
    { length: SAMPLE_RUNS },
    () => encodeSample({ ...sample, wireBytesPerSec: 0 }).encodeUs,
  );
  return (SAMPLE_BYTES * 1e6) / Math.max(1, Math.min(...timesUs));
}

/** Pointers and small numbers, which compress about as well as a guest's memory does. */
function heapLikePages(): Uint8Array {
  const words = new Uint32Array(SAMPLE_BYTES / 4);
  let random = 1;
  for (let at = 0; at < words.length; at += 4) {
    random = (Math.imul(random, 1_664_525) + 1_013_904_223) >>> 0;
    words[at] = random & 0xffff_ff00;
    words[at + 1] = 0x7f00;
    words[at + 2] = random >>> 28;
  }
  return new Uint8Array(words.buffer);
}
