import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { Plan } from '../../src/ports/placement.ts';
import { until } from '../until.ts';

const POLL_INTERVAL_MS = 50;
const WITHIN_MS = 300_000;

export function waitForPlanEnd(client: AdminClient, planId: string): Promise<Plan> {
  return pollUntilFound(`the end of plan ${planId}`, async () =>
    (await client.plans()).find(({ id, state }) => id === planId && state === 'ended'),
  );
}

/**
 * Polls `poll` until it returns a truthy value. Errors are retried, because the agent may be
 * restarting.
 */
export function pollUntilFound<T>(what: string, poll: () => Promise<T | undefined>): Promise<T> {
  return until(() => poll().catch(() => undefined), what, {
    withinMs: WITHIN_MS,
    everyMs: POLL_INTERVAL_MS,
  });
}
