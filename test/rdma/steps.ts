/** A transfer that advances only while the test watches, so that no stall lets the transfer end undisturbed. */
import type { BulkLink } from '../../src/ports/transport.ts';
import { until } from '../transports/bulk-pair.ts';
import { TIMEOUT_MS } from './device.ts';

/** A new limit clears the bucket's debt, so each call lets about one chunk go. The link is held afterwards. */
export function step(link: BulkLink): void {
  link.setMaxBandwidth(1);
}

export function stepUntil(link: BulkLink, condition: () => boolean): Promise<void> {
  return until(() => {
    if (condition()) return true;
    step(link);
    return false;
  }, TIMEOUT_MS);
}
