import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { Plan } from '../../src/ports/placement.ts';
import { until } from '../until.ts';

const LOOK_EVERY_MS = 50;
const WITHIN_MS = 300_000;

export function ended(client: AdminClient, planId: string): Promise<Plan> {
  return found(`the end of plan ${planId}`, async () =>
    (await client.plans()).find(({ id, state }) => id === planId && state === 'ended'),
  );
}

/**
 * Polls `look` until it returns a truthy value. Errors are retried, because the agent may be
 * restarting.
 */
export function found<T>(what: string, look: () => Promise<T | undefined>): Promise<T> {
  return until(() => look().catch(() => undefined), what, {
    withinMs: WITHIN_MS,
    everyMs: LOOK_EVERY_MS,
  });
}
