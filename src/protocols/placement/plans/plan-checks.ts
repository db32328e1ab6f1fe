/**
 * Checks a plan before it is proposed. Hosts' reports cannot tell whether a VM's disks, media and
 * networks would arrive, so each source runs its migration as a dry run. A refused destination is
 * ruled out for that VM, and the plan is made again until every migration in it has passed.
 */

import type { PlacementProblem, PlanGoal, StayingVm } from '../../../ports/placement.ts';
import type { DiskSpace } from '../../../ports/warnings.ts';
import { assert } from '../../../util/assert.ts';
import { shellQuote } from '../../../util/input/name.ts';
import { formatBytes } from '../../../util/units.ts';
import { Phases, type Transitions } from '../../phases.ts';
import { type Cluster, hostOf, type MigrationRoute } from '../cluster.ts';
import { CHECK_RULE, checkRefusal } from '../host-rules.ts';
import { type PlannedSteps, plan, type Step } from '../planning.ts';
import { timetable } from '../schedule/timetable.ts';
import { TRANSIENT_ERROR_CODES } from './plan-run.ts';

export type CheckReport =
  | {
      readonly type: 'passed';
      readonly diskBytes: number;
      readonly space: DiskSpace | null;
      readonly warnings?: readonly string[];
    }
  | { readonly type: 'refused'; readonly problem: PlacementProblem };

export type ChecksInput =
  | { readonly type: 'begin' | 'timeout' }
  | { readonly type: 'report'; readonly way: MigrationRoute; readonly report: CheckReport };

export type ChecksEffect =
  | { readonly type: 'check'; readonly way: MigrationRoute }
  | { readonly type: 'propose'; readonly planned: PlannedSteps };

type Phase = 'new' | 'checking' | 'ended';

const TRANSITIONS: Transitions<Phase> = { new: ['checking'], checking: ['ended'], ended: [] };

/** Each check starts a QEMU. More at once starve the agent of a small host, which costs an election. */
export const CONCURRENT_CHECKS_MAX = 3;

export class PlanChecks {
  readonly #phases = new Phases<Phase>('the checks of a plan', TRANSITIONS, 'new');
  readonly #goal: PlanGoal;
  readonly #cluster: Cluster;
  #planned: PlannedSteps;
  readonly #pending = new Set<string>();
  readonly #reports = new Map<string, CheckReport>();
  /** For each VM, the hosts that are ruled out, with the reasons. */
  readonly #refused = new Map<string, Map<string, string>>();

  constructor(goal: PlanGoal, cluster: Cluster, planned: PlannedSteps) {
    this.#goal = goal;
    this.#cluster = cluster;
    this.#planned = planned;
  }

  step(input: ChecksInput): readonly ChecksEffect[] {
    if (input.type === 'begin') this.#phases.enter('checking');
    if (!this.#phases.is('checking')) return [];
    if (input.type === 'report') {
      if (!this.#pending.delete(keyOf(input.way))) return [];
      this.#reports.set(keyOf(input.way), input.report);
    }
    do {
      const checks = input.type === 'timeout' ? null : this.#nextChecks();
      if (checks !== null) return checks;
    } while (this.#tryReplan());
    this.#phases.enter('ended');
    return [{ type: 'propose', planned: this.#result() }];
  }

  /** Null once every migration of the plan has its report. */
  #nextChecks(): readonly ChecksEffect[] | null {
    const open = this.#planned.steps.filter(
      (route) => canCheck(this.#cluster, route) && !this.#reports.has(keyOf(route)),
    );
    if (open.length === 0) return null;
    const due = open.filter((route) => !this.#pending.has(keyOf(route)));
    return due.slice(0, CONCURRENT_CHECKS_MAX - this.#pending.size).map(({ vm, from, to }) => {
      this.#pending.add(keyOf({ vm, from, to }));
      return { type: 'check', way: { vm, from, to } };
    });
  }

  /** Rules out the migrations that cannot be, and plans without them. False if there are none. */
  #tryReplan(): boolean {
    const takenBytes = new Map<string, number>();
    let isChanged = false;
    for (const route of this.#planned.steps) {
      const reason = this.#refusalReason(route, takenBytes);
      if (reason === null) continue;
      const hosts = this.#refused.get(route.vm) ?? new Map<string, string>();
      assert(!hosts.has(route.to), 'a plan avoids the hosts that were ruled out');
      this.#refused.set(route.vm, hosts.set(route.to, reason));
      isChanged = true;
    }
    if (!isChanged) return false;
    const planned = plan(this.#goal, this.#clusterWithCheckResults());
    assert(planned !== null, 'the subject of the goal is still known');
    this.#planned = planned;
    return true;
  }

  /** `takenBytes` has each host's disk space that earlier migrations of the plan take. */
  #refusalReason(route: MigrationRoute, takenBytes: Map<string, number>): string | null {
    const report = this.#reports.get(keyOf(route));
    if (report === undefined) return null;
    if (report.type === 'refused') {
      const { message, hint } = report.problem;
      if (this.#mayPass(route, report.problem)) return null;
      return hint === null ? message : `${message}. ${hint}`;
    }
    const { neededBytes = 0, roomBytes: availableBytes = 0 } = report.space ?? {};
    const reservedBytes = takenBytes.get(route.to) ?? 0;
    if (neededBytes > 0 && reservedBytes > 0 && reservedBytes + neededBytes > availableBytes) {
      const freeText = formatBytes(Math.max(0, availableBytes - reservedBytes));
      return `its disks need ${formatBytes(neededBytes)}, and the plan's other VMs leave ${freeText}`;
    }
    takenBytes.set(route.to, reservedBytes + neededBytes);
    return null;
  }

  /** Whether the migration may succeed although its check did not. */
  #mayPass({ to }: MigrationRoute, { code }: PlacementProblem): boolean {
    const freesCapacity = this.#planned.steps.some(({ from }) => from === to);
    return (
      TRANSIENT_ERROR_CODES.has(code) ||
      code === 'ERR_DWCP_LIMIT' ||
      (code === NO_CAPACITY_CODE && freesCapacity)
    );
  }

  /** The cluster with what the checks have found. */
  #clusterWithCheckResults(): Cluster {
    const diskBytes = new Map<string, number>();
    for (const route of this.#planned.steps) {
      const report = this.#reports.get(keyOf(route));
      if (report?.type === 'passed') diskBytes.set(route.vm, report.diskBytes);
    }
    const hosts = this.#cluster.hosts.map((host) => ({
      ...host,
      vms: host.vms.map((vm) => ({
        ...vm,
        refusedBy: this.#refused.get(vm.name),
        diskBytes: diskBytes.get(vm.name),
      })),
    }));
    return { ...this.#cluster, hosts };
  }

  #result(): PlannedSteps {
    const { steps, stays } = this.#planned;
    const estimates = timetable(steps, this.#clusterWithCheckResults(), this.#goal);
    const plannedVms = new Set([...steps, ...stays].map(({ vm }) => vm));
    // Only an evacuation lists every VM that stays. Other plans just choose another VM, or none.
    const passedOver = [...this.#refused]
      .filter(([vm]) => !plannedVms.has(vm))
      .map(([vm, hosts]): StayingVm => {
        const refusals = [...hosts].map(([host, reason]) => ({ host, ...checkRefusal(reason) }));
        return { vm, refusals, conflict: [CHECK_RULE] };
      });
    return {
      ...this.#planned,
      steps: steps.map((step, at) => ({
        ...step,
        estimate: estimates[at],
        ...this.#findings(step),
      })),
      stays: [...stays, ...passedOver],
    };
  }

  #findings(route: MigrationRoute): Pick<Step, 'problem' | 'warnings'> {
    const report = this.#reports.get(keyOf(route));
    if (report?.type === 'passed')
      return report.warnings?.length ? { warnings: report.warnings } : {};
    if (!canCheck(this.#cluster, route)) return {};
    const { code = 'ERR_DWCP_TIMEOUT', message = 'there was no time' } = report?.problem ?? {};
    const hint = `Check it with: dwcp migrate ${shellQuote(route.vm)} --to ${route.to} --check`;
    return { problem: { code, message: `the migration could not be checked: ${message}`, hint } };
  }
}

const NO_CAPACITY_CODE = 'ERR_DWCP_NO_ROOM';

export function canCheck(cluster: Cluster, { vm, from }: MigrationRoute): boolean {
  return hostOf(cluster, from)?.vms.find(({ name }) => name === vm)?.canCheck === true;
}

function keyOf({ vm, from, to }: MigrationRoute): string {
  return JSON.stringify([vm, from, to]);
}
