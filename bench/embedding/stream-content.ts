/** Content for streams in which a lost, doubled or misplaced byte shows. */
import assert from 'node:assert/strict';
import type { Readable } from 'node:stream';

/** A prime, so that no chunk or buffer of the transport is a multiple of it. */
const PERIOD_BYTES = 1_048_583;
const PATTERN = pattern();

/** The bytes from `offset` on, as a view that must not be changed. At most `PERIOD_BYTES`. */
export function contentAt(offset: number, sizeBytes: number): Buffer {
  const start = offset % PERIOD_BYTES;
  return PATTERN.subarray(start, start + sizeBytes);
}

export function* content(sizeBytes: number, pieceBytes = 50_000): Generator<Buffer> {
  for (let at = 0; at < sizeBytes; at += pieceBytes) {
    yield contentAt(at, Math.min(pieceBytes, sizeBytes - at));
  }
}

/** Reads a stream to its end, compares it with `content`, and returns its size. */
export async function checkContent(
  stream: Readable,
  onProgress: (sizeBytes: number) => unknown = () => {},
): Promise<number> {
  let sizeBytes = 0;
  for await (const chunk of stream as AsyncIterable<Buffer>) {
    for (let at = 0; at < chunk.length; at += PERIOD_BYTES) {
      const piece = chunk.subarray(at, at + PERIOD_BYTES);
      assert.ok(piece.equals(contentAt(sizeBytes, piece.length)), `differs after ${sizeBytes}`);
      sizeBytes += piece.length;
    }
    await onProgress(sizeBytes);
  }
  return sizeBytes;
}

function pattern(): Buffer {
  const period = Buffer.alloc(PERIOD_BYTES);
  for (let at = 0, state = 1; at < PERIOD_BYTES; at += 1) {
    state = Math.imul(state, 1_664_525) + 1_013_904_223;
    period[at] = state >>> 24;
  }
  return Buffer.concat([period, period]);
}
