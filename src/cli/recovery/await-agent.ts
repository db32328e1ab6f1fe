/** Waits for an agent that restarts. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { AdminClient } from '../../agent/admin-client.ts';
import { DwcpError } from '../../util/errors.ts';
import { type ConnectionOptions, withAgent } from '../agent-connection.ts';

export const POLL_INTERVAL_MS = 300;

/** Resolves with false if `isReady` has not held within `timeoutMs`. */
export async function awaitAgent(
  options: ConnectionOptions,
  timeoutMs: number,
  isReady: (client: AdminClient) => Promise<boolean>,
): Promise<boolean> {
  const untilMs = performance.now() + timeoutMs;
  while (performance.now() < untilMs) {
    await sleep(POLL_INTERVAL_MS);
    try {
      if (await withAgent(options, isReady)) return true;
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
    }
  }
  return false;
}

/** Whether the agent is a member of a cluster that has a quorum. */
export async function canCommit(client: AdminClient): Promise<boolean> {
  const { leader, cluster } = (await client.status()).group;
  if (leader === null || cluster.problem) return false;
  // Confirming no VM changes nothing, but takes a commit, which only a member gets.
  await client.recovery({ type: 'confirm', vms: [] });
  return true;
}
