/** The one way for a test to start agents as processes and wait until they form a working cluster. */
import assert from 'node:assert/strict';
import type { AdminClient } from '../../src/agent/admin-client.ts';
import type { MigrationPhase } from '../../src/api.ts';
import {
  type DemoCluster,
  type DemoClusterOptions,
  startDemoCluster,
} from '../../src/lab/cluster.ts';
import { anyError, showOnTimeout, until } from './until.ts';

const READY_WITHIN_MS = 300_000;

/** Resolves once the cluster is `ready`. Until it is stopped, a time-out of `until` shows every host. */
export async function startCluster(options: DemoClusterOptions = {}): Promise<DemoCluster> {
  const agents = await startDemoCluster({
    ...options,
    settings: { group: { electionMs: 150 }, ...options.settings },
  });
  const hides = [...agents.clients].map(([host, client]) =>
    showOnTimeout(() => summaryOf(host, client)),
  );
  const stop = (): Promise<void> => {
    for (const hide of hides) hide();
    return agents.stop();
  };
  try {
    await ready(agents);
  } catch (error) {
    await stop();
    throw error;
  }
  return { ...agents, stop };
}

/**
 * Waits until every host has streams to every other, all hosts name the same leader, and each has
 * applied what that leader has committed. Call it again after restarting an agent.
 */
export async function ready(cluster: DemoCluster): Promise<void> {
  const hosts = [...cluster.clients.keys()];
  let committed: number | undefined;
  const isReady = async (): Promise<boolean> => {
    const all = await Promise.all(hosts.map((host) => clientOf(cluster, host).status()));
    const leader = all[0]?.group.leader ?? null;
    const commitIndex = all[hosts.indexOf(leader ?? '')]?.group.commitIndex ?? 0;
    if (commitIndex === 0) return false;
    // Keep the first commit index seen as the target, because a busy cluster's log keeps growing.
    committed ??= commitIndex;
    const target = committed;
    return all.every(
      ({ group, peers }) =>
        peers.filter(({ connected, streams }) => connected && streams > 0).length ===
          hosts.length - 1 &&
        group.leader === leader &&
        group.appliedIndex >= target,
    );
  };
  // Asking more often would take a large share of the processors from the starting agents.
  const options = { withinMs: READY_WITHIN_MS, everyMs: 200, retriesOn: anyError };
  await until(isReady, 'all hosts are linked and follow one leader', options);
}

/** A migration's caller gets its answer before every host has heard of it and finished with it. */
export async function settled(cluster: DemoCluster): Promise<void> {
  await ready(cluster);
  for (const client of cluster.clients.values()) {
    const isIdle = async (): Promise<boolean> =>
      (await client.migrations()).every(hasEnded) &&
      (await client.status()).owners.every(({ movingTo }) => movingTo === null);
    await until(isIdle, 'no migration is under way');
  }
}

export function hasEnded({ phase }: { readonly phase: MigrationPhase }): boolean {
  return phase === 'completed' || phase === 'failed' || phase === 'cancelled';
}

export function clientOf({ clients }: DemoCluster, host: string): AdminClient {
  return clients.get(host) ?? assert.fail(`the cluster has no host ${host}`);
}

async function summaryOf(host: string, client: AdminClient): Promise<unknown> {
  const { group, peers, guests, owners } = await client.status();
  const { leader, term, commitIndex, appliedIndex, problem } = group;
  return {
    host,
    consensus: { leader, term, commitIndex, appliedIndex, problem },
    links: peers.map(({ id, connected, streams }) => ({ id, connected, streams })),
    vms: guests.map(({ name, state }) => ({ name, state })),
    owners: owners.map(({ vm, owner }) => ({ vm, owner })),
    migrations: (await client.migrations())
      .slice(-3)
      .map(({ phase, reason }) => ({ phase, reason })),
  };
}

export function heldCopyIsCurrent(client: AdminClient): Promise<unknown> {
  const poll = async () => (await client.status()).heldMigrations[0]?.hold?.downtimeMs != null;
  return until(poll, 'the held copy is current', { retriesOn: anyError });
}
