import type { RandomStream } from '../../ports/random.ts';

const INITIAL_BACKOFF_MS = 100;
const BACKOFF_MAX_MS = 5000;

/**
 * Exponential backoff with 50% jitter, so that a restarted host's peers do not all dial at once.
 */
export function backoffUs(attempt: number, random: RandomStream): number {
  const backoffBeforeJitterMs = Math.min(
    BACKOFF_MAX_MS,
    INITIAL_BACKOFF_MS * 2 ** Math.min(attempt, 16),
  );
  const halfBackoffMs = Math.floor(backoffBeforeJitterMs / 2);
  return (halfBackoffMs + random.below(halfBackoffMs + 1)) * 1000;
}
