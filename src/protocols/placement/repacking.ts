/**
 * A local search for a way to move all VMs off a host. It is used when placing the largest VMs
 * first has failed, because in a nearly full cluster the early choices can leave no room for later
 * VMs.
 */
import { seededStream } from '../../util/seeded-stream.ts';
import type { PlacementChecker } from './checker.ts';
import { type HostAssignment, orderLegally } from './choices.ts';
import { Evaluator } from './evaluator.ts';
import { Search } from './search.ts';

/**
 * The search runs at most `ROUNDS` times `STEPS` steps. That takes tens of milliseconds, and must
 * stay short because it blocks the agent's main thread.
 */
const ROUNDS = 20;
const STEPS = 2_000;

/**
 * Returns legal migrations that take all VMs in `leaving` off their host, or null if none were
 * found. No moves may have been applied to `checker` yet.
 */
export function searchRepacking(
  checker: PlacementChecker,
  leaving: readonly number[],
): readonly HostAssignment[] | null {
  const { problem } = checker.evaluator;
  const vms = problem.vms.map((vm, at) => {
    if (!leaving.includes(at)) return vm;
    const allowed = Uint8Array.from(problem.hosts, (_, host) =>
      host === vm.host || checker.isClosed(host) ? 0 : (vm.allowed?.[host] ?? 1),
    );
    return { ...vm, allowed };
  });
  // Set all costs to zero. The search then only minimises rule violations, and moves freely among
  // placements with equally many.
  const evaluator = new Evaluator({
    ...problem,
    vms,
    resources: problem.resources.map((resource) => ({ ...resource, loadWeight: 0 })),
    migrationCosts: { perVm: 0, perService: 0, between: null },
  });
  const search = new Search(evaluator, seededStream(1), leaving);
  for (let round = 0; round < ROUNDS; round += 1) {
    search.run(STEPS);
    const choices = leaving.map((vm) => ({ vm, host: evaluator.hostOf(vm) }));
    if (choices.some(({ vm, host }) => host === vms[vm]?.host)) continue;
    const ordered = orderLegally(checker, choices);
    if (ordered !== null) return ordered;
  }
  return null;
}
