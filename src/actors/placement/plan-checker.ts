/**
 * Performs the effects of `protocols/placement/plans/plan-dry-runs.ts` for this host's plans, and runs
 * the dry runs that any host's plan asks of this one.
 */

import type { MoveCheck } from '../../ports/migration.ts';
import type { PlanGoal } from '../../ports/placement.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import { type PlannedSteps, planInterruptibly } from '../../protocols/placement/planning.ts';
import { refusedUnderPbftProblem } from '../../protocols/placement/plans/orders.ts';
import {
  type DryRunReport,
  type DryRunsInput,
  PlanDryRuns,
} from '../../protocols/placement/plans/plan-dry-runs.ts';
import { trustsPeers } from '../../protocols/vms/procedure.ts';
import { assert } from '../../util/assert.ts';
import { failed, type Outcome } from '../../util/errors.ts';
import type { InterruptibleWork } from '../../util/slices.ts';
import type { ActorContext } from '../host/system.ts';
import { newMigrationIds, randomHex } from '../ids.ts';
import { tooManyDryRunsError } from '../node/migrations/dry-run.ts';
import type { OrderExecutorDependencies } from './order-executor.ts';
import type { DryRunRequest, PlacementMessage } from './wire.ts';

export type PlanCheckMessage =
  | { readonly type: 'checksLate'; readonly id: string }
  | {
      readonly type: 'migrationChecked';
      readonly planner: string;
      readonly order: DryRunRequest;
      readonly report: DryRunReport;
    };

type Context<M> = ActorContext<M | PlanCheckMessage>;

interface PlanCheckRun<Q> {
  readonly planRequest: Q;
  readonly checks: PlanDryRuns;
}

export interface PlanCheckerDependencies<Q, M> extends OrderExecutorDependencies {
  readonly send: (peer: string, message: PlacementMessage) => void;
  /** Runs `work` in slices. */
  readonly runInSlices: <T>(
    work: InterruptibleWork<T>,
    context: Context<M>,
    done: (result: T, context: Context<M>) => void,
  ) => void;
  readonly propose: (planRequest: Q, planned: PlannedSteps, context: Context<M>) => void;
}

/** With the hosts' reports and the solver, a plan must be ready within the command line's 30 s. */
const PLAN_CHECKS_TIMEOUT_US = 15_000_000;

export class PlanChecker<Q extends { readonly goal: PlanGoal }, M> {
  readonly #dependencies: PlanCheckerDependencies<Q, M>;
  readonly #runs = new Map<string, PlanCheckRun<Q>>();

  constructor(dependencies: PlanCheckerDependencies<Q, M>) {
    this.#dependencies = dependencies;
  }

  /** Ends with a call of `propose`. Once the time is up, it waits for no more checks. */
  begin(planRequest: Q, cluster: Cluster, planned: PlannedSteps, context: Context<M>): void {
    const id = randomHex(this.#dependencies.random, 8);
    this.#runs.set(id, {
      planRequest,
      checks: new PlanDryRuns(planRequest.goal, cluster, planned),
    });
    context.setTimer(`checks-${id}`, context.nowUs() + PLAN_CHECKS_TIMEOUT_US, {
      type: 'checksLate',
      id,
    });
    this.#step(id, { type: 'begin' }, context);
  }

  receive(message: PlanCheckMessage, context: Context<M>): void {
    if (message.type === 'checksLate') return this.#step(message.id, { type: 'timeout' }, context);
    const { self, send } = this.#dependencies;
    const { planner, order, report } = message;
    if (planner === self) return this.onDryRunReport(self, order, report, context);
    context.effect(() => send(planner, { ...order, type: 'checkReport', report }));
  }

  onDryRunReport(
    from: string,
    order: DryRunRequest,
    report: DryRunReport,
    context: Context<M>,
  ): void {
    const { id, vm, to } = order;
    this.#step(id, { type: 'report', route: { vm, from, to }, report }, context);
  }

  onDryRunRequest(planner: string, order: DryRunRequest, context: Context<M>): void {
    const { self, node, ownership, random } = this.#dependencies;
    const messageFields = { type: 'migrationChecked', planner, order } as const;
    if (planner !== self && !trustsPeers(ownership)) {
      const report = { type: 'refused', problem: refusedUnderPbftProblem(self) } as const;
      return this.receive({ ...messageFields, report }, context);
    }
    const done = context.completion<MoveCheck>((check) => ({
      ...messageFields,
      report: reportOf(check),
    }));
    const { vm: guestName, to, disks, mayBeStopped = false } = order;
    const id = newMigrationIds(random).migrationId;
    const options = { to, ignoreRules: true, ...(disks && { disks }) };
    const run = { id, guestName, options, mayBeStopped, linkBytesPerSec: 0, skipsDirtyRate: true };
    context.effect(() => {
      const tellResult = node.tell({ type: 'dryRun', step: 'begin', ...run, done });
      if (tellResult !== 'accepted') done(failed(tooManyDryRunsError(self)));
    });
  }

  #step(id: string, input: DryRunsInput, context: Context<M>): void {
    const { self, send, runInSlices, propose } = this.#dependencies;
    const run = this.#runs.get(id);
    if (run === undefined) return;
    for (const effect of run.checks.step(input)) {
      if (effect.type === 'propose') {
        this.#runs.delete(id);
        context.cancelTimer(`checks-${id}`);
        return propose(run.planRequest, effect.planned, context);
      }
      if (effect.type === 'replan') {
        const work = planInterruptibly(run.planRequest.goal, effect.cluster);
        return runInSlices(work, context, (planned, now) => {
          assert(planned !== null, 'the subject of the goal is still known');
          this.#step(id, { type: 'replanned', planned }, now);
        });
      }
      const { vm, from, to } = effect.route;
      const { disks, includesStopped: mayBeStopped } = run.planRequest.goal;
      const order = { id, vm, to, disks, mayBeStopped };
      if (from === self) this.onDryRunRequest(self, order, context);
      else context.effect(() => send(from, { type: 'checkOrder', ...order }));
    }
  }
}

function reportOf(check: Outcome<MoveCheck>): DryRunReport {
  if (!check.ok) {
    const { code, message, hint } = check.error;
    return { type: 'refused', problem: { code, message, hint } };
  }
  const { disks, diskSpace = null, warnings } = check.value;
  const diskBytes = disks.reduce((sum, { usedBytes }) => sum + usedBytes, 0);
  return { type: 'passed', diskBytes, space: diskSpace, warnings };
}
