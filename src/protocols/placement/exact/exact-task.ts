/**
 * A task for an exact solver: find a better plan than the heuristic search did, or prove that none
 * exists.
 *
 * The model ignores failover capacity and the order of migrations. Its optimum is therefore a lower
 * bound for every plan, but its solution is used only after each step has been checked against all
 * placement rules.
 */
import type { PlanGoal } from '../../../ports/placement.ts';
import type { Solution } from '../../../ports/solver.ts';
import type { PlacementChecker } from '../checker.ts';
import { type HostAssignment, reorderToSatisfyRules } from '../choices.ts';
import type { Cluster } from '../cluster.ts';
import { PlacementEvaluator } from '../evaluator.ts';
import { checkerFor, type PlannedSteps, planFromAssignments } from '../planning.ts';
import type { PlacementModel } from '../problem.ts';
import { assignmentVariable, formatLinearProgram } from './linear-model.ts';

export interface ExactSolverTask {
  readonly model: string;
  /** Turns the solver's solution into a plan that is never worse than the heuristic one. */
  toPlan(solution: Solution): PlannedSteps;
}

/** The limit on VMs times hosts. Larger models are rarely solved while an operator waits. */
const VM_HOST_PAIRS_MAX = 2_000;
/**
 * Two plan costs that differ by at most this much count as equal, which absorbs the solver's
 * rounding errors.
 */
const COST_TOLERANCE = 0.5;
const MIB = 2 ** 20;

/**
 * Builds the solver's task for improving on `heuristicPlan`, the heuristic plan. Returns null if the
 * cluster is too large or already violates a rule, or if that plan cannot be improved.
 */
export function buildExactSolverTask(
  goal: PlanGoal,
  cluster: Cluster,
  heuristicPlan: PlannedSteps,
): ExactSolverTask | null {
  const { hosts } = cluster;
  if (hosts.length * hosts.flatMap(({ vms }) => vms).length > VM_HOST_PAIRS_MAX) return null;
  const checker = checkerFor(goal, cluster);
  const { violationCount, cost } = checker.evaluator;
  const isImprovableByGoalType = {
    evacuate: heuristicPlan.stays.length > 0,
    rebalance: cost > COST_TOLERANCE,
    place: false,
    restore: false,
  };
  if (violationCount > 0 || !isImprovableByGoalType[goal.type]) return null;
  const problem =
    goal.type === 'evacuate'
      ? buildEvacuationModel(checker, goal.subject)
      : modelWithoutClosedHosts(checker);
  const heuristicCost = costAfterAssignments(
    problem,
    heuristicPlan.steps.map(({ vm, to }) => ({
      vm: checker.vm(vm) ?? 0,
      host: checker.host(to) ?? 0,
    })),
  );
  const toPlan = (solution: Solution): PlannedSteps => {
    const assignments = reorderToSatisfyRules(checker, assignmentsFromSolution(solution, problem));
    const solvedCost =
      assignments === null ? heuristicCost : costAfterAssignments(problem, assignments);
    const isBetter = assignments !== null && solvedCost < heuristicCost - COST_TOLERANCE;
    const best = isBetter ? planFromAssignments(goal, cluster, assignments) : heuristicPlan;
    const matchesSolverCost =
      Math.abs((isBetter ? solvedCost : heuristicCost) - solution.cost) <= COST_TOLERANCE;
    return solution.isProven && matchesSolverCost ? { ...best, isOptimal: true } : best;
  };
  return { model: formatLinearProgram(rescaleToMib(problem)), toPlan };
}

/**
 * Models an evacuation: each VM that leaves the host lowers the cost by 1, and all other VMs stay.
 */
function buildEvacuationModel(checker: PlacementChecker, subject: string): PlacementModel {
  const from = checker.host(subject);
  const problem = modelWithoutClosedHosts(checker, (origin) => origin === from);
  return {
    ...problem,
    resources: problem.resources.map((resource) => ({ ...resource, overloadWeight: 0 })),
    vms: problem.vms.map((vm) => ({ ...vm, moveCost: vm.host === from ? -1 : 0 })),
    migrationCosts: { vmMoveCostWeight: 1, mostMigratedServiceWeight: 0, byHostPair: null },
  };
}

function modelWithoutClosedHosts(
  checker: PlacementChecker,
  mayVmsLeaveHost: (origin: number) => boolean = () => true,
): PlacementModel {
  const { problem } = checker.evaluator;
  const vms = problem.vms.map((vm) => {
    const isOpen = (host: number): boolean =>
      mayVmsLeaveHost(vm.host) && !checker.isClosed(host) && vm.allowed?.[host] !== 0;
    const allowed = Uint8Array.from(problem.hosts, (_, host) =>
      Number(host === vm.host || isOpen(host)),
    );
    return { ...vm, allowed };
  });
  return { ...problem, vms };
}

/**
 * Rescales memory to MiB without changing costs, because byte counts overwhelm a solver's
 * tolerances.
 */
function rescaleToMib(problem: PlacementModel): PlacementModel {
  const unitOf = (resource: number): number => (resource === 0 ? MIB : 1);
  const rescaleAmounts = (amounts: readonly number[]) =>
    amounts.map((amount, at) => amount / unitOf(at));
  return {
    ...problem,
    resources: problem.resources.map((each, at) => ({
      ...each,
      overloadWeight: each.overloadWeight * unitOf(at),
    })),
    hosts: problem.hosts.map(({ capacity, overloadThresholds }) => ({
      capacity: rescaleAmounts(capacity),
      overloadThresholds: rescaleAmounts(overloadThresholds),
    })),
    vms: problem.vms.map((vm) => ({ ...vm, needs: rescaleAmounts(vm.needs) })),
  };
}

function assignmentsFromSolution(
  { ones }: Solution,
  { vms, hosts }: PlacementModel,
): readonly HostAssignment[] {
  return vms.flatMap(({ host: origin }, vm) => {
    const host = hosts.findIndex((_, at) => at !== origin && ones.has(assignmentVariable(vm, at)));
    return host < 0 ? [] : { vm, host };
  });
}

function costAfterAssignments(
  problem: PlacementModel,
  assignments: readonly HostAssignment[],
): number {
  const evaluator = new PlacementEvaluator(problem);
  for (const { vm, host } of assignments) evaluator.move(vm, host);
  return evaluator.cost;
}
