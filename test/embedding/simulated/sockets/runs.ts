/** Runs servers on simulated hosts against a client. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type ClusterOptions,
  calmPlan,
  type SimulatedCluster,
  simulateCluster,
} from '../../../../sim/index.ts';
import type { Agent } from '../agents.ts';

type Client<T> = (cluster: SimulatedCluster) => Promise<T>;

/** Resolves with what the operator's `client` returns, once a second run has given the same. */
export async function served<T>(
  agent: Agent,
  client: Client<T>,
  more: Partial<ClusterOptions> = {},
): Promise<T> {
  const first = await runOnce(agent, client, more);
  assert.deepEqual(await runOnce(agent, client, more), first, 'the seed repeats the run');
  return first.result;
}

async function runOnce<T>(
  agent: Agent,
  client: Client<T>,
  more: Partial<ClusterOptions>,
): Promise<{ result: T; traceHash: string }> {
  const results: T[] = [];
  const { violation, traceHash } = await simulateCluster({
    hosts: 1,
    seed: 1,
    plan: calmPlan,
    timing: { setUpUs: 1_000_000, chaosUs: 1, progressUs: 400_000_000 },
    agent,
    operator: async (cluster) => {
      await sleep(100);
      results.push(await client(cluster));
    },
    settled: () => results.length > 0,
    ...more,
  });
  if (violation !== null) throw new Error(violation.message, { cause: violation.details });
  return { result: results[0] as T, traceHash };
}

/** The code of an error, or of its cause. */
export function codeOf(error: { code?: string; name: string; cause?: { code?: string } }): string {
  return error.cause?.code ?? (typeof error.code === 'string' ? error.code : error.name);
}
