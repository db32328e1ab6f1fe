/** Small clusters for tests. Sizes are in GiB. */
import type { Plan, PlanGoal, VmRules } from '../../../src/ports/placement.ts';
import { NO_RULES } from '../../../src/ports/placement.ts';
import {
  type Cluster,
  EMPTY_HOST,
  EMPTY_VM,
  type HostFacts,
  type LinkRate,
  type MigrationFacts,
  type VmFacts,
} from '../../../src/protocols/placement/cluster.ts';
import { plan } from '../../../src/protocols/placement/planning.ts';
import { assert } from '../../../src/util/assert.ts';

export const GIB: number = 2 ** 30;

export function vm(name: string, gib: number, facts: Partial<VmFacts> = {}): VmFacts {
  return { ...EMPTY_VM, name, memoryBytes: gib * GIB, ...facts };
}

export function host(name: string, gib: number, facts: Partial<HostFacts> = {}): HostFacts {
  return { ...EMPTY_HOST, name, memoryBytes: gib * GIB, ...facts };
}

export function link(peer: string, gibPerSec: number): LinkRate {
  const bytesPerSec = gibPerSec * GIB;
  return { peer, bytesPerSec, lowBytesPerSec: bytesPerSec * 0.8, basis: 'forecast' };
}

/** A running migration that an operator started, outside any plan. */
export function migrationFacts(name: string, from: string, to: string): MigrationFacts {
  const asked = { migrationId: 'm', planId: null, operator: 'bob', ageMs: 1 };
  return { vm: name, from, to, memoryBytes: GIB, state: 'moving', profile: null, ...asked };
}

export function cluster(
  hosts: readonly HostFacts[],
  rules: Readonly<Record<string, Partial<VmRules>>> = {},
): Cluster {
  const ruleEntries = Object.entries(rules).map(([name, some]) => {
    return [name, { ...NO_RULES, ...some }] as const;
  });
  return { hosts, unresponsiveHosts: [], rules: new Map(ruleEntries) };
}

export function planned(group: Cluster, goal: PlanGoal): Plan {
  const steps = plan(goal, group);
  assert(steps !== null, 'the goal names somebody of the group');
  return {
    id: 'p',
    goal,
    state: 'proposed',
    operator: null,
    stays: steps.stays,
    moves: steps.steps.map((step) => ({ ...step, state: 'waiting', problem: null })),
  };
}

export function ways({ moves: migrations }: Plan): readonly string[] {
  return migrations.map((migration) => `${migration.vm} ${migration.from}>${migration.to}`);
}
