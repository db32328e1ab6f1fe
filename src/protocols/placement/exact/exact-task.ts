/**
 * The task for an exact solver: a better plan than the search found, or the proof that none exists.
 *
 * The model knows neither the reserve nor the order of moves. Its least cost therefore bounds every plan, while its solution
 * counts only once the judge has passed each step.
 */
import type { PlanGoal } from '../../../ports/placement.ts';
import type { Solution } from '../../../ports/solver.ts';
import { type Choice, inLegalOrder } from '../choices.ts';
import type { Cluster } from '../cluster.ts';
import { Evaluator } from '../evaluator.ts';
import type { Judge } from '../judge.ts';
import { judgeFor, type PlannedSteps, planOf } from '../planning.ts';
import type { Problem } from '../problem.ts';
import { linearModel, on } from './linear-model.ts';

export interface ExactTask {
  readonly model: string;
  /** Never worse than the plan of the search. */
  conclude(solution: Solution): PlannedSteps;
}

/** VMs times hosts. Larger models are rarely solved while an operator waits. */
const PLACES_MAX = 2_000;
/** Less than a VM, and less than a MiB. */
const TOLERANCE = 0.5;
const MIB = 2 ** 20;

/** Null where the group is too large, breaks a rule already, or `searched` leaves nothing to gain. */
export function exactTask(
  goal: PlanGoal,
  cluster: Cluster,
  searched: PlannedSteps,
): ExactTask | null {
  const { hosts } = cluster;
  if (hosts.length * hosts.flatMap(({ vms }) => vms).length > PLACES_MAX) return null;
  const judge = judgeFor(goal, cluster);
  const { broken, cost } = judge.evaluator;
  const mayGain = {
    evacuate: searched.stays.length > 0,
    rebalance: cost > TOLERANCE,
    place: false,
  };
  if (broken > 0 || !mayGain[goal.type]) return null;
  const problem = goal.type === 'evacuate' ? evacuation(judge, goal.subject) : withOpenHosts(judge);
  const searchedCost = costAfter(
    problem,
    searched.steps.map(({ vm, to }) => ({ vm: judge.vm(vm) ?? 0, host: judge.host(to) ?? 0 })),
  );
  const conclude = (solution: Solution): PlannedSteps => {
    const choices = inLegalOrder(judge, choicesIn(solution, problem));
    const solvedCost = choices === null ? searchedCost : costAfter(problem, choices);
    const isBetter = choices !== null && solvedCost < searchedCost - TOLERANCE;
    const best = isBetter ? planOf(goal, cluster, choices) : searched;
    const meetsBound =
      Math.abs((isBetter ? solvedCost : searchedCost) - solution.cost) <= TOLERANCE;
    return solution.isProven && meetsBound ? { ...best, isOptimal: true } : best;
  };
  return { model: linearModel(inMib(problem)), conclude };
}

/** Each VM that leaves gains 1. All other VMs stay. */
function evacuation(judge: Judge, subject: string): Problem {
  const from = judge.host(subject);
  const problem = withOpenHosts(judge, (origin) => origin === from);
  return {
    ...problem,
    resources: problem.resources.map((resource) => ({ ...resource, loadWeight: 0 })),
    vms: problem.vms.map((vm) => ({ ...vm, moveCost: vm.host === from ? -1 : 0 })),
    moveCosts: { perVm: 1, perService: 0, between: null },
  };
}

function withOpenHosts(judge: Judge, mayLeave: (origin: number) => boolean = () => true): Problem {
  const { problem } = judge.evaluator;
  const vms = problem.vms.map((vm) => {
    const isOpen = (host: number): boolean =>
      mayLeave(vm.host) && !judge.isClosed(host) && vm.allowed?.[host] !== 0;
    const allowed = Uint8Array.from(problem.hosts, (_, host) =>
      Number(host === vm.host || isOpen(host)),
    );
    return { ...vm, allowed };
  });
  return { ...problem, vms };
}

/** The same costs with memory in MiB: a solver's tolerances fail on numbers of bytes. */
function inMib(problem: Problem): Problem {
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

function choicesIn({ ones }: Solution, { vms, hosts }: Problem): readonly Choice[] {
  return vms.flatMap(({ host: origin }, vm) => {
    const host = hosts.findIndex((_, at) => at !== origin && ones.has(on(vm, at)));
    return host < 0 ? [] : { vm, host };
  });
}

function costAfter(problem: Problem, choices: readonly Choice[]): number {
  const evaluator = new Evaluator(problem);
  for (const { vm, host } of choices) evaluator.move(vm, host);
  return evaluator.cost;
}
