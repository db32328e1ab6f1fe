/**
 * Advances a transfer step by step, so that it cannot finish before a stalled test has injected its
 * fault.
 */
import type { BulkLink } from '../../src/ports/transport.ts';
import { until } from '../util/until.ts';

/**
 * Lets about one chunk through and then blocks the link again, because setting a limit clears the
 * token bucket's debt.
 */
export function step(link: BulkLink): void {
  link.setMaxBandwidth(1);
}

export async function stepUntil(link: BulkLink, condition: () => boolean): Promise<void> {
  await until(
    () => {
      if (condition()) return true;
      step(link);
      return false;
    },
    'the transfer is under way',
    { everyMs: 1 },
  );
}
