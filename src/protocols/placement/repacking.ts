/**
 * A local search for a way to move all VMs off a host. It is used when placing the largest VMs
 * first has failed, because in a nearly full cluster the early choices can leave no room for later
 * VMs.
 */
import { seededRandomStream } from '../../util/seeded-stream.ts';
import type { InterruptibleWork } from '../../util/slices.ts';
import type { PlacementChecker } from './checker.ts';
import { type HostAssignment, reorderToSatisfyRules } from './choices.ts';
import { PlacementEvaluator } from './evaluator.ts';
import { LocalSearch } from './search.ts';

const SEARCH_ROUNDS_MAX = 20;
/** A round cannot be interrupted, so it must stay short. */
const SEARCH_STEPS_PER_ROUND = 2_000;

/**
 * Returns legal migrations that take all VMs in `leavingVms` off their host, or null if none were
 * found. No moves may have been applied to `checker` yet.
 */
export function* searchRepacking(
  checker: PlacementChecker,
  leavingVms: readonly number[],
): InterruptibleWork<readonly HostAssignment[] | null> {
  const { problem } = checker.evaluator;
  const vms = problem.vms.map((vm, at) => {
    if (!leavingVms.includes(at)) return vm;
    const allowed = Uint8Array.from(problem.hosts, (_, host) =>
      host === vm.host || checker.isClosed(host) ? 0 : (vm.allowed?.[host] ?? 1),
    );
    return { ...vm, allowed };
  });
  // Set all costs to zero. The search then only minimises rule violations, and moves freely among
  // placements with equally many.
  const evaluator = new PlacementEvaluator({
    ...problem,
    vms,
    resources: problem.resources.map((resource) => ({ ...resource, overloadWeight: 0 })),
    migrationCosts: { vmMoveCostWeight: 0, mostMigratedServiceWeight: 0, byHostPair: null },
  });
  const search = new LocalSearch(evaluator, seededRandomStream(1), leavingVms);
  for (let round = 0; round < SEARCH_ROUNDS_MAX; round += 1) {
    yield;
    search.run(SEARCH_STEPS_PER_ROUND);
    const assignments = leavingVms.map((vm) => ({ vm, host: evaluator.hostOf(vm) }));
    if (assignments.some(({ vm, host }) => host === vms[vm]?.host)) continue;
    const ordered = reorderToSatisfyRules(checker, assignments);
    if (ordered !== null) return ordered;
  }
  return null;
}
