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
import { type HostAssignment, orderLegally } from '../choices.ts';
import type { Cluster } from '../cluster.ts';
import { Evaluator } from '../evaluator.ts';
import { checkerFor, type PlannedSteps, planOf } from '../planning.ts';
import type { Problem } from '../problem.ts';
import { assignmentVariable, linearModel } from './linear-model.ts';

export interface ExactTask {
  readonly model: string;
  /** Turns the solver's solution into a plan that is never worse than the heuristic one. */
  toPlan(solution: Solution): PlannedSteps;
}

/** The limit on VMs times hosts. Larger models are rarely solved while an operator waits. */
const PLACES_MAX = 2_000;
/**
 * Two plan costs that differ by at most this much count as equal, which absorbs the solver's
 * rounding errors.
 */
const TOLERANCE = 0.5;
const MIB = 2 ** 20;

/**
 * Builds the solver's task for improving on `searched`, the heuristic plan. Returns null if the
 * cluster is too large or already violates a rule, or if that plan cannot be improved.
 */
export function exactTask(
  goal: PlanGoal,
  cluster: Cluster,
  searched: PlannedSteps,
): ExactTask | null {
  const { hosts } = cluster;
  if (hosts.length * hosts.flatMap(({ vms }) => vms).length > PLACES_MAX) return null;
  const checker = checkerFor(goal, cluster);
  const { violationCount, cost } = checker.evaluator;
  const mayGain = {
    evacuate: searched.stays.length > 0,
    rebalance: cost > TOLERANCE,
    place: false,
    restore: false,
  };
  if (violationCount > 0 || !mayGain[goal.type]) return null;
  const problem =
    goal.type === 'evacuate' ? evacuationProblem(checker, goal.subject) : withOpenHosts(checker);
  const searchedCost = costAfter(
    problem,
    searched.steps.map(({ vm, to }) => ({ vm: checker.vm(vm) ?? 0, host: checker.host(to) ?? 0 })),
  );
  const toPlan = (solution: Solution): PlannedSteps => {
    const choices = orderLegally(checker, assignmentsFromSolution(solution, problem));
    const solvedCost = choices === null ? searchedCost : costAfter(problem, choices);
    const isBetter = choices !== null && solvedCost < searchedCost - TOLERANCE;
    const best = isBetter ? planOf(goal, cluster, choices) : searched;
    const meetsBound =
      Math.abs((isBetter ? solvedCost : searchedCost) - solution.cost) <= TOLERANCE;
    return solution.isProven && meetsBound ? { ...best, isOptimal: true } : best;
  };
  return { model: linearModel(rescaleToMib(problem)), toPlan };
}

/**
 * Models an evacuation: each VM that leaves the host lowers the cost by 1, and all other VMs stay.
 */
function evacuationProblem(checker: PlacementChecker, subject: string): Problem {
  const from = checker.host(subject);
  const problem = withOpenHosts(checker, (origin) => origin === from);
  return {
    ...problem,
    resources: problem.resources.map((resource) => ({ ...resource, loadWeight: 0 })),
    vms: problem.vms.map((vm) => ({ ...vm, moveCost: vm.host === from ? -1 : 0 })),
    migrationCosts: { perVm: 1, perService: 0, between: null },
  };
}

function withOpenHosts(
  checker: PlacementChecker,
  mayLeave: (origin: number) => boolean = () => true,
): Problem {
  const { problem } = checker.evaluator;
  const vms = problem.vms.map((vm) => {
    const isOpen = (host: number): boolean =>
      mayLeave(vm.host) && !checker.isClosed(host) && vm.allowed?.[host] !== 0;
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
function rescaleToMib(problem: Problem): Problem {
  const unitOf = (resource: number): number => (resource === 0 ? MIB : 1);
  const scaled = (amounts: readonly number[]) => amounts.map((amount, at) => amount / unitOf(at));
  return {
    ...problem,
    resources: problem.resources.map((each, at) => ({
      ...each,
      loadWeight: each.loadWeight * unitOf(at),
    })),
    hosts: problem.hosts.map(({ capacity, safety }) => ({
      capacity: scaled(capacity),
      safety: scaled(safety),
    })),
    vms: problem.vms.map((vm) => ({ ...vm, needs: scaled(vm.needs) })),
  };
}

function assignmentsFromSolution(
  { ones }: Solution,
  { vms, hosts }: Problem,
): readonly HostAssignment[] {
  return vms.flatMap(({ host: origin }, vm) => {
    const host = hosts.findIndex((_, at) => at !== origin && ones.has(assignmentVariable(vm, at)));
    return host < 0 ? [] : { vm, host };
  });
}

function costAfter(problem: Problem, choices: readonly HostAssignment[]): number {
  const evaluator = new Evaluator(problem);
  for (const { vm, host } of choices) evaluator.move(vm, host);
  return evaluator.cost;
}
