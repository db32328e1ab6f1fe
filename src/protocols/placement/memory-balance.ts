/**
 * Load balancing: picks migrations away from the fullest hosts, largest gain first. A migration
 * must gain more than it costs to copy the memory, so a balanced cluster is left alone.
 */

import type { InterruptibleWork } from '../../util/slices.ts';
import type { PlacementChecker } from './checker.ts';
import type { HostAssignment } from './choices.ts';
import type { Cluster } from './cluster.ts';

/** A host is too full if its memory use exceeds the cluster's mean share by this much. */
const MEMORY_FRACTION_TOLERANCE = 0.05;
/**
 * The limit on migrations in one rebalancing plan, to keep it short enough to review. Rebalancing
 * again continues from there.
 */
const REBALANCE_MIGRATIONS_MAX = 100;
/** The number of hosts tried for each VM, the emptiest first. */
const TARGET_HOSTS_TRIED_MAX = 16;

/** The share of its memory that a host may use before it counts as too full. */
export function balancedMemoryFractionMax({ hosts }: Cluster): number {
  const totalBytes = hosts.reduce((sum, { memoryBytes }) => sum + memoryBytes, 0);
  const usedBytes = hosts.reduce(
    (sum, { vms }) => sum + vms.reduce((all, vm) => all + vm.memoryBytes, 0),
    0,
  );
  return totalBytes === 0 ? 1 : Math.min(1, usedBytes / totalBytes + MEMORY_FRACTION_TOLERANCE);
}

/**
 * Chooses migrations that balance memory use. As a side effect, the placement in
 * `checker.evaluator` is updated as if they had happened.
 */
export function* balanceMemory(
  checker: PlacementChecker,
  cluster: Cluster,
): InterruptibleWork<readonly HostAssignment[]> {
  const { evaluator } = checker;
  const vmsByHost: Set<number>[] = cluster.hosts.map(() => new Set());
  for (const vm of evaluator.problem.vms.keys()) vmsByHost[evaluator.hostOf(vm)]?.add(vm);
  const memoryFractionOf = (host: number): number =>
    evaluator.loads.load(host, 0) / Math.max(1, cluster.hosts[host]?.memoryBytes ?? 1);
  const unimprovableHosts = new Set<number>();
  const migrations: HostAssignment[] = [];
  while (
    migrations.length < REBALANCE_MIGRATIONS_MAX &&
    unimprovableHosts.size < cluster.hosts.length
  ) {
    const hostsFullestFirst = [...cluster.hosts.keys()].sort(
      (a, b) => memoryFractionOf(b) - memoryFractionOf(a),
    );
    const fullestHost = hostsFullestFirst.find((host) => !unimprovableHosts.has(host));
    if (fullestHost === undefined) break;
    yield;
    const best = bestMigration(
      checker,
      [...(vmsByHost[fullestHost] ?? [])],
      hostsFullestFirst.slice(-TARGET_HOSTS_TRIED_MAX),
    );
    if (best === null) {
      unimprovableHosts.add(fullestHost);
      continue;
    }
    vmsByHost[fullestHost]?.delete(best.vm);
    vmsByHost[best.host]?.add(best.vm);
    evaluator.move(best.vm, best.host);
    migrations.push(best);
  }
  return migrations;
}

/**
 * The legal migration of one of `vms` to one of `targets` that lowers the cost most; null if none
 * lowers it. VMs that the plan already moves are skipped.
 */
function bestMigration(
  checker: PlacementChecker,
  vms: readonly number[],
  targets: readonly number[],
): HostAssignment | null {
  const { evaluator } = checker;
  const { cost } = evaluator;
  const improvingMigrations: (HostAssignment & { readonly after: number })[] = [];
  for (const vm of vms) {
    const currentHost = evaluator.hostOf(vm);
    if (evaluator.problem.vms[vm]?.host !== currentHost) continue;
    for (const host of targets) {
      if (host === currentHost || !evaluator.mayFit(vm, host)) continue;
      evaluator.move(vm, host);
      const after = evaluator.cost;
      evaluator.move(vm, currentHost);
      if (after < cost) improvingMigrations.push({ vm, host, after });
    }
  }
  improvingMigrations.sort((a, b) => a.after - b.after);
  return (
    improvingMigrations.find(({ vm, host }) => checker.refusals(vm, host).length === 0) ?? null
  );
}
