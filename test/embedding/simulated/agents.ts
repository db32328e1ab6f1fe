/** Agents and helpers that the tests of `simulateCluster` share. */
import assert from 'node:assert/strict';
import { setInterval } from 'node:timers/promises';
import {
  type ClusterOptions,
  type ClusterScenario,
  calmPlan,
  type Fault,
  type FaultPlan,
  simulateCluster,
  type Violation,
} from '../../../sim/index.ts';
import { DwcpError, type DwcpNode } from '../../../src/index.ts';

export type Agent = ClusterScenario['agent'];

export function boom(): never {
  throw new Error('boom');
}

export function planOf(...faults: Fault[]): FaultPlan {
  return { ...calmPlan, faults };
}

/** Runs one host for a simulated second without faults, unless `more` says otherwise. */
export async function violationOf(
  agent: Agent,
  more: Partial<ClusterOptions> = {},
): Promise<Violation | null> {
  const timing = { setUpUs: 1_000_000, chaosUs: 1_000_000, progressUs: 5_000_000 };
  return (await simulateCluster({ hosts: 1, seed: 1, plan: calmPlan, timing, agent, ...more }))
    .violation;
}

/** Runs `agent` on `host-0`, and fails unless it returns and the run passes. */
export async function runToEnd(agent: Agent, more: Partial<ClusterOptions> = {}): Promise<void> {
  let hasReturned = false;
  const onFirstHost: Agent = async (node, context) => {
    if (node.id !== 'host-0') return;
    await agent(node, context);
    hasReturned = true;
  };
  const timing = { chaosUs: 1 };
  assert.equal(
    await violationOf(onFirstHost, { timing, settled: () => hasReturned, ...more }),
    null,
  );
}

/** Moves a VM to the emptiest host while this host has two more. */
export function rebalancer(onFailure: (error: unknown) => void): Agent {
  return async (node, { signal }) => {
    const count = (host: string): number =>
      node.owners().filter(({ owner }) => owner === host).length;
    for await (const _ of setInterval(300 + 400 * Math.random(), null, { signal })) {
      const hosts = node.groupMembers().map(({ host }) => host);
      const [to = node.id] = hosts.sort((a, b) => count(a) - count(b));
      const guest = node.guests().find(({ state }) => state === 'running');
      if (guest === undefined || count(node.id) - count(to) < 2) continue;
      await node.migrate(guest.name, { to, timeoutMs: 3_000 }).done.catch(onFailure);
    }
  };
}

export function expectCoded(error: unknown): void {
  assert.ok(error instanceof DwcpError, String(error));
}

function isBalanced(nodes: readonly DwcpNode[]): boolean {
  const counts = nodes.map((node) => node.guests().length);
  return Math.max(...counts) - Math.min(...counts) < 2;
}

export const balancing: ClusterScenario = {
  hosts: 3,
  guests: { 'host-0': ['x', 'y', 'z'] },
  agent: rebalancer(expectCoded),
  settled: isBalanced,
};

/** The planted bug: this agent ends at its first failed migration. */
export const scenario: ClusterScenario = {
  ...balancing,
  agent: rebalancer((error) => {
    throw error;
  }),
};
