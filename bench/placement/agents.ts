/**
 * Helpers that wait for a cluster of real agents, for the evacuation benchmark and the tests of
 * plans.
 */
import { setTimeout as delay } from 'node:timers/promises';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { DemoCluster } from '../../src/cli/demo/cluster.ts';
import type { Plan } from '../../src/ports/placement.ts';
import { assert } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';

const LOOK_EVERY_MS = 50;
const WITHIN_MS = 300_000;

export function clientOf({ clients }: DemoCluster, host: string): AdminClient {
  const client = clients.get(host);
  assert(client !== undefined, 'a host of the cluster');
  return client;
}

/** Resolves once every agent knows a leader and has streams to all its peers. */
export async function linked({ clients }: DemoCluster): Promise<void> {
  for (const [host, client] of clients) {
    await found(`the links of ${host}`, async () => {
      const { group, peers } = await client.status();
      return group.leader !== null && peers.every(({ streams }) => streams > 0);
    });
  }
}

export function ended(client: AdminClient, planId: string): Promise<Plan> {
  return found(`the end of plan ${planId}`, async () =>
    (await client.plans()).find(({ id, state }) => id === planId && state === 'ended'),
  );
}

/**
 * Polls `look` until it returns a truthy value. Errors are retried, because the agent may be
 * restarting.
 */
export async function found<T>(what: string, look: () => Promise<T | undefined>): Promise<T> {
  for (const endMs = performance.now() + WITHIN_MS; performance.now() < endMs; ) {
    const value = await look().catch(() => undefined);
    if (value) return value;
    await delay(LOOK_EVERY_MS);
  }
  throw new DwcpError('ERR_DWCP_TIMEOUT', `waited in vain for ${what}`);
}
