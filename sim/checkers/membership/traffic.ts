/** Checks that a host's message rate is bounded, whatever the size of the cluster. */
import type { Fleet } from '../../fleet/fleet.ts';
import type { Finding } from '../../world/violation.ts';

export const MESSAGES_PER_SECOND_MAX = 200;

export function tooMuchTraffic({ watch }: Fleet): Finding | null {
  const { host, messages } = watch.peakSendRate;
  if (messages <= MESSAGES_PER_SECOND_MAX) return null;
  return { message: `${host} sent ${messages} messages in a second` };
}
