/** A transfer that advances only while the test watches, so that no stall lets the transfer end undisturbed. */
import type { BulkLink } from '../../src/ports/transport.ts';
import { until } from '../util/until.ts';

/** A new limit clears the bucket's debt, so each call lets about one chunk go. The link is held afterwards. */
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
