import { assert } from '../../util/assert.ts';
import type { PbftLimits, PbftTiming } from './types.ts';

export const PBFT_TIMING: PbftTiming = { requestTimeoutUs: 1_000_000, statusIntervalUs: 200_000 };

/**
 * The default PBFT limits. `window`, the number of sequence numbers in progress, is small because a
 * NEW-VIEW message carries signed votes for each of them. With a larger window, verifying one
 * NEW-VIEW would take seconds.
 */
export const PBFT_LIMITS: PbftLimits = {
  checkpointEvery: 16,
  window: 32,
  requestBytes: 256 << 10,
  batchBytes: 512 << 10,
  chunkBytes: 128 << 10,
  unverifiedPerSenderMax: 256,
};

export function resolvePbftLimits(limits: Partial<PbftLimits> = {}): PbftLimits {
  const mergedLimits = { ...PBFT_LIMITS, ...limits };
  assert(
    mergedLimits.window >= 2 * mergedLimits.checkpointEvery,
    'the window holds two checkpoints',
  );
  assert(mergedLimits.requestBytes <= mergedLimits.batchBytes, 'a batch has room for a request');
  assert(Object.values(mergedLimits).every(Number.isSafeInteger), 'limits are whole numbers');
  return mergedLimits;
}
