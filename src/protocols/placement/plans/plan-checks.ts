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
import { type Cluster, hostOf, type Way } from '../cluster.ts';
import { CHECK_RULE, checkRefusal } from '../host-rules.ts';
import { type PlannedSteps, plan, type Step } from '../planning.ts';
import { timetable } from '../schedule/timetable.ts';
import { PASSING } from './plan-run.ts';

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
  | { readonly type: 'report'; readonly way: Way; readonly report: CheckReport };

export type ChecksEffect =
  | { readonly type: 'check'; readonly way: Way }
  | { readonly type: 'propose'; readonly planned: PlannedSteps };

type Phase = 'new' | 'checking' | 'ended';

const TRANSITIONS: Transitions<Phase> = { new: ['checking'], checking: ['ended'], ended: [] };

/** Each check starts a QEMU. More at once starve the agent of a small host, which costs an election. */
export const CHECKS_AT_ONCE = 3;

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
    } while (this.#replans());
    this.#phases.enter('ended');
    return [{ type: 'propose', planned: this.#result() }];
  }

  /** Null once every migration of the plan has its report. */
  #nextChecks(): readonly ChecksEffect[] | null {
    const open = this.#planned.steps.filter(
      (way) => canCheck(this.#cluster, way) && !this.#reports.has(keyOf(way)),
    );
    if (open.length === 0) return null;
    const due = open.filter((way) => !this.#pending.has(keyOf(way)));
    return due.slice(0, CHECKS_AT_ONCE - this.#pending.size).map(({ vm, from, to }) => {
      this.#pending.add(keyOf({ vm, from, to }));
      return { type: 'check', way: { vm, from, to } };
    });
  }

  /** Rules out the migrations that cannot be, and plans without them. False if there are none. */
  #replans(): boolean {
    const takenBytes = new Map<string, number>();
    let isChanged = false;
    for (const way of this.#planned.steps) {
      const reason = this.#whyNot(way, takenBytes);
      if (reason === null) continue;
      const hosts = this.#refused.get(way.vm) ?? new Map<string, string>();
      assert(!hosts.has(way.to), 'a plan avoids the hosts that were ruled out');
      this.#refused.set(way.vm, hosts.set(way.to, reason));
      isChanged = true;
    }
    if (!isChanged) return false;
    const planned = plan(this.#goal, this.#informed());
    assert(planned !== null, 'the subject of the goal is still known');
    this.#planned = planned;
    return true;
  }

  /** `takenBytes` has each host's disk space that earlier migrations of the plan take. */
  #whyNot(way: Way, takenBytes: Map<string, number>): string | null {
    const report = this.#reports.get(keyOf(way));
    if (report === undefined) return null;
    if (report.type === 'refused') {
      const { message, hint } = report.problem;
      if (this.#mayPass(way, report.problem)) return null;
      return hint === null ? message : `${message}. ${hint}`;
    }
    const { neededBytes = 0, roomBytes = 0 } = report.space ?? {};
    const taken = takenBytes.get(way.to) ?? 0;
    if (neededBytes > 0 && taken > 0 && taken + neededBytes > roomBytes) {
      const left = formatBytes(Math.max(0, roomBytes - taken));
      return `its disks need ${formatBytes(neededBytes)}, and the plan's other VMs leave ${left}`;
    }
    takenBytes.set(way.to, taken + neededBytes);
    return null;
  }

  /** Whether the migration may succeed although its check did not. */
  #mayPass({ to }: Way, { code }: PlacementProblem): boolean {
    const makesRoom = this.#planned.steps.some(({ from }) => from === to);
    return PASSING.has(code) || code === 'ERR_DWCP_LIMIT' || (code === NO_ROOM && makesRoom);
  }

  /** The cluster with what the checks have found. */
  #informed(): Cluster {
    const diskBytes = new Map<string, number>();
    for (const way of this.#planned.steps) {
      const report = this.#reports.get(keyOf(way));
      if (report?.type === 'passed') diskBytes.set(way.vm, report.diskBytes);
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
    const estimates = timetable(steps, this.#informed(), this.#goal);
    const known = new Set([...steps, ...stays].map(({ vm }) => vm));
    // Only an evacuation lists every VM that stays. Other plans just choose another VM, or none.
    const passedOver = [...this.#refused]
      .filter(([vm]) => !known.has(vm))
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

  #findings(way: Way): Pick<Step, 'problem' | 'warnings'> {
    const report = this.#reports.get(keyOf(way));
    if (report?.type === 'passed')
      return report.warnings?.length ? { warnings: report.warnings } : {};
    if (!canCheck(this.#cluster, way)) return {};
    const { code = 'ERR_DWCP_TIMEOUT', message = 'there was no time' } = report?.problem ?? {};
    const hint = `Check it with: dwcp migrate ${shellQuote(way.vm)} --to ${way.to} --check`;
    return { problem: { code, message: `the migration could not be checked: ${message}`, hint } };
  }
}

const NO_ROOM = 'ERR_DWCP_NO_ROOM';

export function canCheck(cluster: Cluster, { vm, from }: Way): boolean {
  return hostOf(cluster, from)?.vms.find(({ name }) => name === vm)?.canCheck === true;
}

function keyOf({ vm, from, to }: Way): string {
  return JSON.stringify([vm, from, to]);
}
