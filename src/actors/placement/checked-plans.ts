/**
 * Performs the effects of `protocols/placement/plans/plan-checks.ts` for this host's plans, and runs
 * the dry runs that any host's plan asks of this one.
 */
import type { MoveCheck } from '../../ports/migration.ts';
import type { PlanGoal } from '../../ports/placement.ts';
import type { Cluster } from '../../protocols/placement/cluster.ts';
import type { PlannedSteps } from '../../protocols/placement/planning.ts';
import { untrusted } from '../../protocols/placement/plans/orders.ts';
import {
  type CheckReport,
  type ChecksInput,
  PlanChecks,
} from '../../protocols/placement/plans/plan-checks.ts';
import { failed, type Outcome } from '../../util/errors.ts';
import type { ActorContext } from '../host/system.ts';
import { newMigrationId, randomHex } from '../ids.ts';
import { tooManyDryRuns } from '../node/migrations/dry-run.ts';
import type { OrderedMovesParts } from './ordered-moves.ts';
import type { CheckOrder, PlacementMessage } from './wire.ts';

export type CheckNews =
  | { readonly type: 'checksLate'; readonly id: string }
  | {
      readonly type: 'moveChecked';
      readonly planner: string;
      readonly order: CheckOrder;
      readonly report: CheckReport;
    };

type Context<M> = ActorContext<M | CheckNews>;

interface Run<Q> {
  readonly question: Q;
  readonly checks: PlanChecks;
}

export interface CheckedPlansParts<Q, M> extends OrderedMovesParts {
  readonly send: (peer: string, message: PlacementMessage) => void;
  readonly propose: (question: Q, planned: PlannedSteps, context: Context<M>) => void;
}

/** With the hosts' reports and the solver, a plan must be ready within the command line's 30 s. */
const CHECK_WITHIN_US = 15_000_000;

export class CheckedPlans<Q extends { readonly goal: PlanGoal }, M> {
  readonly #parts: CheckedPlansParts<Q, M>;
  readonly #runs = new Map<string, Run<Q>>();

  constructor(parts: CheckedPlansParts<Q, M>) {
    this.#parts = parts;
  }

  /** Ends with a call of `propose`, at the latest when the time is up. */
  begin(question: Q, cluster: Cluster, planned: PlannedSteps, context: Context<M>): void {
    const id = randomHex(this.#parts.random, 8);
    this.#runs.set(id, { question, checks: new PlanChecks(question.goal, cluster, planned) });
    context.setTimer(`checks-${id}`, context.nowUs() + CHECK_WITHIN_US, { type: 'checksLate', id });
    this.#step(id, { type: 'begin' }, context);
  }

  receive(news: CheckNews, context: Context<M>): void {
    if (news.type === 'checksLate') return this.#step(news.id, { type: 'timeout' }, context);
    const { self, send } = this.#parts;
    const { planner, order, report } = news;
    if (planner === self) return this.reported(self, order, report, context);
    context.effect(() => send(planner, { ...order, type: 'checkReport', report }));
  }

  reported(from: string, order: CheckOrder, report: CheckReport, context: Context<M>): void {
    const { id, vm, to } = order;
    this.#step(id, { type: 'report', way: { vm, from, to }, report }, context);
  }

  ordered(planner: string, order: CheckOrder, context: Context<M>): void {
    const { self, node, ownership, random } = this.#parts;
    const about = { type: 'moveChecked', planner, order } as const;
    if (planner !== self && ownership.group().consensus?.engine === 'pbft') {
      const report = { type: 'refused', problem: untrusted(self) } as const;
      return this.receive({ ...about, report }, context);
    }
    const done = context.completion<MoveCheck>((check) => ({ ...about, report: reportOf(check) }));
    const { vm: guestName, to, disks } = order;
    const id = newMigrationId(random).migrationId;
    const run = { id, guestName, options: { to, ...(disks && { disks }) }, linkBytesPerSec: 0 };
    context.effect(() => {
      const told = node.tell({ type: 'dryRun', step: 'begin', ...run, done });
      if (told !== 'accepted') done(failed(tooManyDryRuns(self)));
    });
  }

  #step(id: string, input: ChecksInput, context: Context<M>): void {
    const { self, send, propose } = this.#parts;
    const run = this.#runs.get(id);
    if (run === undefined) return;
    for (const effect of run.checks.step(input)) {
      if (effect.type === 'propose') {
        this.#runs.delete(id);
        context.cancelTimer(`checks-${id}`);
        return propose(run.question, effect.planned, context);
      }
      const { vm, from, to } = effect.way;
      const order = { id, vm, to, disks: run.question.goal.disks };
      if (from === self) this.ordered(self, order, context);
      else context.effect(() => send(from, { type: 'checkOrder', ...order }));
    }
  }
}

function reportOf(check: Outcome<MoveCheck>): CheckReport {
  if (!check.ok) {
    const { code, message, hint } = check.error;
    return { type: 'refused', problem: { code, message, hint } };
  }
  const { disks, diskSpace = null, warnings } = check.value;
  const diskBytes = disks.reduce((sum, { usedBytes }) => sum + usedBytes, 0);
  return { type: 'passed', diskBytes, space: diskSpace, warnings };
}
