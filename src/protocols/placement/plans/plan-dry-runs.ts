/**
 * Checks a plan before it is proposed. Hosts' reports cannot tell whether a VM's disks, media and
 * networks would arrive, so each source runs its migration as a dry run. A refused destination is
 * ruled out for that VM, and the plan is made again until every migration in it has passed.
 */

import type { PlacementProblem, PlanGoal, StayingVm } from '../../../ports/placement.ts';
import type { DiskSpace } from '../../../ports/warnings.ts';
import { assert } from '../../../util/assert.ts';
import { shell } from '../../../util/shell.ts';
import { formatBytes } from '../../../util/units.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import { type Cluster, findHostFacts, type MigrationRoute } from '../cluster.ts';
import { DRY_RUN_RULE_NAME, dryRunRefusal } from '../host-rules.ts';
import type { PlannedStep, PlannedSteps } from '../planning.ts';
import { estimateTimetable } from '../schedule/timetable.ts';
import { TRANSIENT_ERROR_CODES } from './plan-run.ts';

export type DryRunReport =
  | {
      readonly type: 'passed';
      readonly diskBytes: number;
      readonly space: DiskSpace | null;
      readonly warnings?: readonly string[];
    }
  | { readonly type: 'refused'; readonly problem: PlacementProblem };

export type DryRunsInput =
  | { readonly type: 'begin' | 'timeout' }
  | { readonly type: 'replanned'; readonly planned: PlannedSteps }
  | { readonly type: 'report'; readonly route: MigrationRoute; readonly report: DryRunReport };

export type DryRunsEffect =
  | { readonly type: 'check'; readonly route: MigrationRoute }
  /** Asks for a plan with the same goal in this cluster. The answer is `replanned`. */
  | { readonly type: 'replan'; readonly cluster: Cluster }
  | { readonly type: 'propose'; readonly planned: PlannedSteps };

type Phase = 'new' | 'checking' | 'replanning' | 'ended';

const TRANSITIONS: Transitions<Phase> = {
  new: ['checking'],
  checking: ['replanning', 'ended'],
  replanning: ['checking'],
  ended: [],
};

/** Each check starts a QEMU. More at once starve the agent of a small host, which costs an election. */
export const CONCURRENT_DRY_RUNS_MAX = 3;

export class PlanDryRuns {
  readonly #phases = new PhaseMachine<Phase>('the checks of a plan', TRANSITIONS, 'new');
  readonly #goal: PlanGoal;
  readonly #cluster: Cluster;
  #plannedSteps: PlannedSteps;
  #hasTimedOut = false;
  readonly #pendingRouteKeys = new Set<string>();
  readonly #reportByRoute = new Map<string, DryRunReport>();
  /** For each VM, the hosts that are ruled out, with the reasons. */
  readonly #refusedHostsByVm = new Map<string, Map<string, PlacementProblem>>();

  constructor(goal: PlanGoal, cluster: Cluster, planned: PlannedSteps) {
    this.#goal = goal;
    this.#cluster = cluster;
    this.#plannedSteps = planned;
  }

  step(input: DryRunsInput): readonly DryRunsEffect[] {
    if (input.type === 'timeout') this.#hasTimedOut = true;
    if (input.type === 'replanned') this.#plannedSteps = input.planned;
    if (input.type === 'begin' || input.type === 'replanned') this.#phases.enter('checking');
    if (!this.#phases.is('checking')) return [];
    if (input.type === 'report') {
      if (!this.#pendingRouteKeys.delete(routeKeyOf(input.route))) return [];
      this.#reportByRoute.set(routeKeyOf(input.route), input.report);
    }
    const checks = this.#hasTimedOut ? null : this.#startNextDryRuns();
    if (checks !== null) return checks;
    if (this.#ruleOutRefusedRoutes()) {
      this.#phases.enter('replanning');
      return [{ type: 'replan', cluster: this.#clusterWithDryRunResults() }];
    }
    this.#phases.enter('ended');
    return [{ type: 'propose', planned: this.#planWithDryRunFindings() }];
  }

  /** Null once every migration of the plan has its report. */
  #startNextDryRuns(): readonly DryRunsEffect[] | null {
    const uncheckedRoutes = this.#plannedSteps.steps.filter(
      (route) =>
        supportsDryRun(this.#cluster, route) && !this.#reportByRoute.has(routeKeyOf(route)),
    );
    if (uncheckedRoutes.length === 0) return null;
    const unstartedRoutes = uncheckedRoutes.filter(
      (route) => !this.#pendingRouteKeys.has(routeKeyOf(route)),
    );
    return unstartedRoutes
      .slice(0, CONCURRENT_DRY_RUNS_MAX - this.#pendingRouteKeys.size)
      .map(({ vm, from, to }) => {
        this.#pendingRouteKeys.add(routeKeyOf({ vm, from, to }));
        return { type: 'check', route: { vm, from, to } };
      });
  }

  /** Rules out the migrations of the plan that were refused. False if there are none. */
  #ruleOutRefusedRoutes(): boolean {
    const diskBytesByHost = new Map<string, number>();
    let hasRuledOutRoute = false;
    for (const route of this.#plannedSteps.steps) {
      const problem = this.#refusalOf(route, diskBytesByHost);
      if (problem === null) continue;
      const hosts = this.#refusedHostsByVm.get(route.vm) ?? new Map<string, PlacementProblem>();
      assert(!hosts.has(route.to), 'a plan avoids the hosts that were ruled out');
      this.#refusedHostsByVm.set(route.vm, hosts.set(route.to, problem));
      hasRuledOutRoute = true;
    }
    return hasRuledOutRoute;
  }

  /** `diskBytesByHost` has each host's disk space that earlier migrations of the plan take. */
  #refusalOf(route: MigrationRoute, diskBytesByHost: Map<string, number>): PlacementProblem | null {
    const report = this.#reportByRoute.get(routeKeyOf(route));
    if (report === undefined) return null;
    if (report.type === 'refused')
      return this.#maySucceedDespiteProblem(route, report.problem) ? null : report.problem;
    const { neededBytes = 0, roomBytes: availableBytes = 0 } = report.space ?? {};
    const reservedBytes = diskBytesByHost.get(route.to) ?? 0;
    if (neededBytes > 0 && reservedBytes > 0 && reservedBytes + neededBytes > availableBytes) {
      const freeSpaceText = formatBytes(Math.max(0, availableBytes - reservedBytes));
      const message = `its disks need ${formatBytes(neededBytes)}, and the plan's other VMs leave ${freeSpaceText}`;
      return { code: NO_CAPACITY_CODE, message, hint: null };
    }
    diskBytesByHost.set(route.to, reservedBytes + neededBytes);
    return null;
  }

  /** Whether the migration may succeed although its check did not. */
  #maySucceedDespiteProblem({ to }: MigrationRoute, { code }: PlacementProblem): boolean {
    const freesCapacity = this.#plannedSteps.steps.some(({ from }) => from === to);
    return (
      TRANSIENT_ERROR_CODES.has(code) ||
      code === 'ERR_DWCP_LIMIT' ||
      (code === NO_CAPACITY_CODE && freesCapacity)
    );
  }

  /** The cluster with what the checks have found. */
  #clusterWithDryRunResults(): Cluster {
    const diskBytes = new Map<string, number>();
    for (const route of this.#plannedSteps.steps) {
      const report = this.#reportByRoute.get(routeKeyOf(route));
      if (report?.type === 'passed') diskBytes.set(route.vm, report.diskBytes);
    }
    const hosts = this.#cluster.hosts.map((host) => ({
      ...host,
      vms: host.vms.map((vm) => ({
        ...vm,
        refusedBy: this.#refusedHostsByVm.get(vm.name),
        diskBytes: diskBytes.get(vm.name),
      })),
    }));
    return { ...this.#cluster, hosts };
  }

  #planWithDryRunFindings(): PlannedSteps {
    const { steps, stays } = this.#plannedSteps;
    const estimates = estimateTimetable(steps, this.#clusterWithDryRunResults(), this.#goal);
    const plannedVms = new Set([...steps, ...stays].map(({ vm }) => vm));
    // Only an evacuation lists every VM that stays. Other plans just choose another VM, or none.
    const skippedVms = [...this.#refusedHostsByVm]
      .filter(([vm]) => !plannedVms.has(vm))
      .map(([vm, hosts]): StayingVm => {
        const refusals = [...hosts].map(([host, problem]) => ({ host, ...dryRunRefusal(problem) }));
        return { vm, refusals, conflict: [DRY_RUN_RULE_NAME] };
      });
    return {
      ...this.#plannedSteps,
      steps: steps.map((step, at) => ({
        ...step,
        estimate: estimates[at],
        ...this.#dryRunFindings(step),
      })),
      stays: [...stays, ...skippedVms],
    };
  }

  #dryRunFindings(route: MigrationRoute): Pick<PlannedStep, 'problem' | 'warnings'> {
    const report = this.#reportByRoute.get(routeKeyOf(route));
    if (report?.type === 'passed')
      return report.warnings?.length ? { warnings: report.warnings } : {};
    if (!supportsDryRun(this.#cluster, route)) return {};
    const { code = 'ERR_DWCP_TIMEOUT', message = 'there was no time' } = report?.problem ?? {};
    const hint = `Check it with: ${shell`dwcp migrate ${route.vm} --to ${route.to} --check`}`;
    return { problem: { code, message: `the migration could not be checked: ${message}`, hint } };
  }
}

const NO_CAPACITY_CODE = 'ERR_DWCP_NO_ROOM';

export function supportsDryRun(cluster: Cluster, { vm, from }: MigrationRoute): boolean {
  return findHostFacts(cluster, from)?.vms.find(({ name }) => name === vm)?.canCheck === true;
}

function routeKeyOf({ vm, from, to }: MigrationRoute): string {
  return JSON.stringify([vm, from, to]);
}
