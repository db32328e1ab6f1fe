/** Keeps track of this host's placement plans: those that are proposed, running or have ended. */
import type { Plan, PlanGoal } from '../../../ports/placement.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import type { InterruptibleWork } from '../../../util/slices.ts';
import type { Cluster, MigrationFacts, RunningPlan } from '../cluster.ts';
import { type PlannedSteps, planInterruptibly } from '../planning.ts';
import { withStoppedVms } from '../stopped-vms.ts';
import { unknownVmError } from '../unknown-vm.ts';
import { convergenceOptionsOf, type MigrationAttempt, type PlanMigrationOrder } from './orders.ts';
import { usesHeldMigrations } from './plan-holds.ts';
import { type PlannedMigrationReport, PlanRun } from './plan-run.ts';
import { isMigrationUnfinished } from './step-check.ts';

/** How long a proposed plan may wait before it is run. */
const PROPOSED_PLAN_TTL_US = 600_000_000;
const PLANS_KEPT_MAX = 64;

interface Proposal {
  readonly plan: Plan;
  readonly expiresAtUs: number;
}

export interface OrderForSourceHost {
  readonly from: string;
  readonly migration: PlanMigrationOrder;
}

export class PlanTable {
  readonly #proposals = new Map<string, Proposal>();
  readonly #runs = new Map<string, PlanRun>();

  list(): readonly Plan[] {
    return [...this.#runs.values()].map(({ plan }) => plan);
  }

  /** The plans as operators see them. */
  displayedPlans(): readonly Plan[] {
    return [...this.#runs.values()].map(({ displayedPlan }) => displayedPlan);
  }

  get isRunning(): boolean {
    return this.list().some(({ state }) => state !== 'ended');
  }

  /**
   * Summarises each unfinished plan for planners on other hosts: which hosts it empties and fills.
   */
  running(): readonly RunningPlan[] {
    const unfinishedPlans = this.list().filter(({ state }) => state !== 'ended');
    return unfinishedPlans.map(({ id, goal, moves: migrations }) => {
      const evacuatedHosts = goal.type === 'evacuate' ? [goal.subject] : [];
      return {
        id,
        leaving: evacuatedHosts,
        into: [...new Set(migrations.filter(isMigrationUnfinished).map(({ to }) => to))],
      };
    });
  }

  /** The planned migrations that have not been ordered from their source yet. */
  waitingMigrations(): readonly MigrationFacts[] {
    return this.list().flatMap(({ id: planId, operator, moves: migrations }) => {
      const waiting = migrations.filter(({ state }) => state === 'waiting');
      return waiting.map(({ vm, from, to, memoryBytes, state }) => {
        const route = { vm, from, to, memoryBytes, state };
        return { ...route, migrationId: null, planId, operator, ageMs: 0, profile: null };
      });
    });
  }

  propose(id: string, goal: PlanGoal, { steps, ...rest }: PlannedSteps, nowUs: number): Plan {
    const plan: Plan = {
      id,
      goal,
      state: 'proposed',
      operator: null,
      ...rest,
      moves: steps.map((step) => ({ problem: null, ...step, state: 'waiting' })),
    };
    this.#proposals.set(id, { plan, expiresAtUs: nowUs + PROPOSED_PLAN_TTL_US });
    // A command that waits proposes many plans without migrations. They must not displace others.
    evictOldestPlans(this.#proposals, (each) => each.plan !== plan && each.plan.moves.length === 0);
    evictOldestPlans(this.#proposals, () => true);
    return plan;
  }

  run(id: string, operator: string, cluster: Cluster, nowUs: number): Outcome<Plan> {
    const proposal = this.#proposals.get(id);
    this.#proposals.delete(id);
    if (proposal === undefined || proposal.expiresAtUs < nowUs) {
      const hint =
        'A migration plan can be run once, within ten minutes of being made. Repeat the command that made it to get a new one.';
      return failed(
        new DwcpError(
          'ERR_DWCP_PLACEMENT',
          `plan ${id} is unknown, has expired or was already run`,
          { hint },
        ),
      );
    }
    const conflictError = conflictingPlanError(proposal.plan.goal, cluster);
    if (conflictError !== null) return failed(conflictError);
    const run = PlanRun.begin(proposal.plan, operator);
    this.#runs.set(id, run);
    evictOldestPlans(this.#runs, ({ plan }) => plan.state === 'ended');
    return succeeded(run.plan);
  }

  /** Resumes a plan that was running before this agent restarted. */
  resume(plan: Plan): void {
    if (!this.#runs.has(plan.id)) this.#runs.set(plan.id, new PlanRun(plan));
  }

  stop(id: string): Outcome<Plan> {
    const run = this.#runs.get(id);
    if (run === undefined) {
      const hint = 'See the plans of an agent with: dwcp plan list';
      return failed(
        new DwcpError(
          'ERR_DWCP_PLACEMENT',
          `cannot stop plan ${id}: this agent is not running a migration plan with that id`,
          { hint },
        ),
      );
    }
    run.step({ type: 'stop' });
    return succeeded(run.plan);
  }

  cutover(id: string): Outcome<Plan> {
    const run = this.#runs.get(id);
    if (run === undefined || !usesHeldMigrations(run.plan) || run.plan.state !== 'running') {
      const what = `cannot cut over plan ${id}: this agent is not running a held plan with that id`;
      const hint = 'See the plans of an agent with: dwcp plan list';
      return failed(new DwcpError('ERR_DWCP_PLACEMENT', what, { hint }));
    }
    run.step({ type: 'cutover' });
    return succeeded(run.displayedPlan);
  }

  /** Cuts over the plans whose time has come. */
  cutOverDuePlans(wallMs: number): void {
    for (const run of this.#runs.values()) {
      if (wallMs >= (run.plan.goal.cutoverAt ?? Number.POSITIVE_INFINITY))
        run.step({ type: 'cutover' });
    }
  }

  onTick(nowUs: number, cluster: Cluster): readonly OrderForSourceHost[] {
    return [...this.#runs].flatMap(([planId, run]) => {
      if (run.plan.state === 'ended') return [];
      const operator = run.plan.operator ?? '';
      const { goal } = run.plan;
      const options = {
        ...convergenceOptionsOf(goal),
        ...(goal.disks && { disks: goal.disks }),
        ...(goal.includesStopped && { mayBeStopped: true }),
      };
      const planCluster = goal.includesStopped
        ? withStoppedVms(
            cluster,
            run.plan.moves.map(({ vm }) => vm),
          )
        : cluster;
      return run.step({ type: 'beat', nowUs, cluster: planCluster }).map(({ from, ...order }) => {
        const maxDowntimeMs = cluster.rules.get(order.vm)?.maxDowntimeMs ?? goal.maxDowntimeMs ?? 0;
        return {
          from,
          migration: {
            ...order,
            planId,
            operator,
            reason: reasonOf(goal),
            maxDowntimeMs,
            ...options,
          },
        };
      });
    });
  }

  report(
    from: string,
    { planId, vm, retries }: MigrationAttempt,
    report: PlannedMigrationReport,
  ): void {
    const run = this.#runs.get(planId);
    const migration = run?.plan.moves.find((each) => each.vm === vm);
    // Accept reports only from the migration's source, and only about the current attempt.
    if (migration?.from !== from || (migration.retries ?? 0) !== retries) return;
    run?.step({ type: 'report', vm, report });
  }
}

export function* searchPlan(
  goal: PlanGoal,
  cluster: Cluster,
): InterruptibleWork<Outcome<PlannedSteps>> {
  const planned = yield* planInterruptibly(goal, cluster);
  if (planned === null) return failed(unknownHostOrVmError(goal, cluster));
  if (goal.type === 'restore' && cluster.shuttingDown?.includes(goal.subject))
    return failed(stillShuttingDownError(goal.subject));
  const conflictError = conflictingPlanError(goal, cluster);
  return conflictError === null ? succeeded(planned) : failed(conflictError);
}

/**
 * Refuses to evacuate a host that another plan is evacuating or filling, since it might never
 * become empty.
 */
function conflictingPlanError({ type, subject }: PlanGoal, { hosts }: Cluster): DwcpError | null {
  if (type !== 'evacuate') return null;
  for (const { name, plans } of hosts) {
    const other = plans.find(({ leaving, into }) => [...leaving, ...into].includes(subject));
    if (other === undefined) continue;
    const { id, leaving } = other;
    const activityText = leaving.includes(subject)
      ? `is already evacuating "${subject}"`
      : `is migrating VMs from ${leaving.join(', ') || 'other hosts'} to "${subject}"`;
    return new DwcpError('ERR_DWCP_PLACEMENT', `plan ${id} ${activityText}`, {
      hint: `Wait until it ends, or run on "${name}": dwcp plan stop ${id}`,
    });
  }
  return null;
}

function stillShuttingDownError(host: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `host "${host}" is shutting down`, {
    hint: 'Repeat the command when it is back. If it stays up, restart its agent.',
  });
}

function unknownHostOrVmError(
  { type, subject }: PlanGoal,
  { unresponsiveHosts }: Cluster,
): DwcpError {
  if (type === 'place') return unknownVmError(subject, unresponsiveHosts);
  if (unresponsiveHosts.includes(subject)) {
    return new DwcpError(
      'ERR_DWCP_PEER_UNREACHABLE',
      `cannot plan the migrations: host "${subject}" does not answer`,
      {
        hint: 'Only the agent of that host can migrate its VMs. Start the agent, or find out why it is unreachable with: dwcp status',
      },
    );
  }
  return new DwcpError('ERR_DWCP_PEER_UNKNOWN', `no host "${subject}" is in the cluster`, {
    hint: '"dwcp status" lists the hosts.',
  });
}

/** Keeps the table within its limit by dropping the oldest entries that `isEvictable` allows. */
function evictOldestPlans<T>(table: Map<string, T>, isEvictable: (entry: T) => boolean): void {
  for (const [id, entry] of table) {
    if (table.size <= PLANS_KEPT_MAX) return;
    if (isEvictable(entry)) table.delete(id);
  }
}

function reasonOf({ type, subject }: PlanGoal): string {
  const reasons = {
    evacuate: `draining ${subject}`,
    restore: `restoring ${subject}`,
    place: 'placing it on its best host',
    rebalance: 'rebalancing the cluster',
  };
  return reasons[type];
}
