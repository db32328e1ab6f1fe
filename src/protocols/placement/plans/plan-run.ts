/**
 * Executes a plan. Each `beat` (a periodic tick) brings the cluster's state, and returns an order
 * for every migration that should be running. Sources treat a repeated order as a status query, so
 * lost messages need no tracking.
 */
import type { HeldMove, PlacementProblem, Plan, PlannedMove } from '../../../ports/placement.ts';
import { assert } from '../../../util/assert.ts';
import { isCannotHoldMigrationError } from '../../migration/unholdable.ts';
import { PhaseMachine, type Transitions } from '../../phases.ts';
import {
  type Cluster,
  findHostFacts,
  heldMigrationReservedBytes,
  hostOfVm,
  type MigrationRoute,
  migrationsInProgress,
} from '../cluster.ts';
import { DemandEstimator } from '../schedule/demands.ts';
import { MigrationScheduler } from '../schedule/migration-scheduler.ts';
import {
  awaitsCutover,
  deferredToCutoverProblem,
  type HeldMigrationOrder,
  isDeferredToCutover,
  PlanHeldMigrations,
} from './plan-holds.ts';
import { isMigrationUnfinished, PlanStepChecker } from './step-check.ts';

export type PlanInput =
  | { readonly type: 'beat'; readonly nowUs: number; readonly cluster: Cluster }
  /** A source host's status report on a migration that this plan asked it to run. */
  | { readonly type: 'report'; readonly vm: string; readonly report: PlannedMigrationReport }
  | { readonly type: 'stop' | 'cutover' };

export type PlannedMigrationReport =
  /** `isFinishing`: the VM runs at its destination with all of its memory, so the link is free. */
  | { readonly type: 'moving'; readonly hold?: HeldMove; readonly isFinishing?: boolean }
  /**
   * `problem` is set if the VM runs on its destination, but its memory differed from the source's.
   */
  | {
      readonly type: 'moved';
      readonly problem?: PlacementProblem;
      readonly warnings?: readonly string[];
    }
  /** The source has reached its limit on concurrent migrations: repeat the order later. */
  | { readonly type: 'busy' }
  | { readonly type: 'failed'; readonly problem: PlacementProblem };

export interface MigrationOrder extends MigrationRoute {
  readonly retries: number;
  /** Bytes per second; 0 is unlimited. */
  readonly maxBandwidth: number;
  /** The destination is unreachable, so the source should cancel the migration. */
  readonly isWithdrawn: boolean;
  /** Absent unless the plan holds its migrations. */
  readonly hold?: HeldMigrationOrder | undefined;
}

const PLAN_TRANSITIONS: Transitions<Plan['state']> = {
  proposed: ['running'],
  running: ['stopping', 'ended'],
  stopping: ['ended'],
  ended: [],
};

/** A waiting migration becomes `moved` directly if something else has migrated its VM. */
const MIGRATION_TRANSITIONS: Transitions<PlannedMove['state']> = {
  waiting: ['moving', 'moved', 'failed', 'stopped'],
  moving: ['waiting', 'moved', 'failed'],
  moved: [],
  failed: [],
  stopped: [],
};

/**
 * The timeout for an unreachable source. It is long, because only the source can migrate its VMs.
 */
const SOURCE_SILENCE_TIMEOUT_US = 60_000_000;
/** The timeout for an unreachable destination. It is short, because another host can replace it. */
const DESTINATION_SILENCE_TIMEOUT_US = 15_000_000;
/** How long a plan waits for an unreachable source's result after the VM has arrived. */
const SOURCE_RESULT_TIMEOUT_US = 15_000_000;
/**
 * How long to wait before retrying or giving up on a migration. Hosts report changes in their load
 * with a delay, and a leader election takes a moment.
 */
const RETRY_DELAY_US = 2_000_000;
const MIGRATION_RETRIES_MAX = 3;
/** Transient failures, after which the migration is retried. */
export const TRANSIENT_ERROR_CODES: ReadonlySet<string> = new Set([
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_NO_QUORUM',
  'ERR_DWCP_TIMEOUT',
  'ERR_DWCP_MIGRATION_UNKNOWN', // the destination restarted before it had noted the move
]);
/** The codes with which a destination fails its admission check. Another host may pass it. */
const ADMISSION_ERROR_CODES: ReadonlySet<string> = new Set([
  'ERR_DWCP_INCOMPATIBLE',
  'ERR_DWCP_NOT_MOUNTED',
]);

export class PlanRun {
  /** For each VM, the hosts that have refused it since the plan began. */
  readonly #refusingHostsByVm = new Map<string, readonly string[]>();
  #plan: Plan;
  #nowUs = 0;
  readonly #unreachableSinceUsByHost = new Map<string, number>();
  /** The last tick at which a migration was running or was given another destination. */
  #lastActiveUs: number | null = null;
  readonly #retryAtUsByVm = new Map<string, number>();
  readonly #finishingVms = new Set<string>();
  readonly #heldMigrations = new PlanHeldMigrations();
  /** At the last tick, a migration was copying or only waiting for its turn. */
  #hasCopyingOrQueuedMigration = true;

  /** `plan` must have been started, possibly before this agent restarted. */
  constructor(plan: Plan) {
    assert(plan.state !== 'proposed', 'the plan was begun');
    this.#plan = plan;
    this.#endPlanIfFinished();
  }

  static begin(plan: Plan, operator: string): PlanRun {
    return new PlanRun(withPlanState({ ...plan, operator }, 'running'));
  }

  get plan(): Plan {
    return this.#plan;
  }

  /** The plan with the state of its held migrations, which is not stored. */
  get displayedPlan(): Plan {
    const plan = this.#plan;
    const migrations = plan.moves.map((migration) => {
      const hold =
        migration.state === 'moving'
          ? this.#heldMigrations.idleHeldMigrationOf(migration.vm)
          : undefined;
      return hold === undefined ? migration : { ...migration, hold };
    });
    return {
      ...plan,
      moves: migrations,
      ...(awaitsCutover(plan) && !this.#hasCopyingOrQueuedMigration && { isHolding: true }),
    };
  }

  step(input: PlanInput): readonly MigrationOrder[] {
    const orders = input.type === 'beat' ? this.#onTick(input.nowUs, input.cluster) : [];
    if (input.type === 'report') this.#onReport(input.vm, input.report);
    if (input.type === 'stop' && this.#plan.state === 'running') {
      this.#plan = withPlanState(this.#plan, 'stopping');
    }
    if (input.type === 'cutover' && awaitsCutover(this.#plan)) {
      this.#plan = { ...this.#plan, isCutOver: true };
    }
    this.#endPlanIfFinished();
    return orders;
  }

  #onTick(nowUs: number, cluster: Cluster): readonly MigrationOrder[] {
    this.#nowUs = nowUs;
    const isActive =
      this.#migrationsInState('moving').length > 0 ||
      this.#plan.moves.some((migration) => this.#mustWaitForCutover(migration));
    if (this.#lastActiveUs === null || isActive) this.#lastActiveUs = nowUs;
    for (const migration of this.#plan.moves.filter(isMigrationUnfinished))
      this.#trackUnreachableHosts(migration, cluster);
    const demandEstimator = new DemandEstimator(cluster, this.#plan.goal);
    const scheduler = new MigrationScheduler(demandEstimator);
    const startedMigrationKeys = new Set(
      [...this.#migrationsInState('moving'), ...this.#migrationsInState('moved')].map(
        sourceAndVmKeyOf,
      ),
    );
    // An interrupted post-copy may never end, although its destination already owns the VM.
    const isOverdue = nowUs - this.#lastActiveUs >= SOURCE_SILENCE_TIMEOUT_US;
    const isOver = ({ vm, to }: MigrationRoute): boolean =>
      isOverdue && cluster.ownerOf?.(vm) === to;
    const otherMigrations = migrationsInProgress(cluster).filter(
      (route) => !startedMigrationKeys.has(sourceAndVmKeyOf(route)) && !isOver(route),
    );
    const running = this.#migrationsInState('moving').map((migration) => ({
      move: migration,
      demand: demandEstimator.demandOf(migration),
    }));
    const isIdle = ({ vm }: MigrationRoute): boolean =>
      this.#heldMigrations.idleHeldMigrationOf(vm) !== undefined;
    for (const route of otherMigrations)
      if (heldMigrationReservedBytes(cluster, route) === 0)
        scheduler.add(demandEstimator.demandOfOther(route));
    const isFinishing = ({ vm }: MigrationRoute): boolean => this.#finishingVms.has(vm);
    for (const { move: migration, demand } of running) {
      if (isFinishing(migration)) scheduler.addFinishing(migration);
      else if (!isIdle(migration)) scheduler.add(demand);
    }
    const isCutoverUnderway = this.#plan.isCutOver === true && this.#plan.state === 'running';
    // Cutovers take turns on a link, as migrations do, so that each has its predicted downtime.
    for (const { move: migration, demand } of isCutoverUnderway ? running : []) {
      if (isIdle(migration) && !scheduler.canAdmit(demand)) continue;
      if (isIdle(migration)) scheduler.add(demand);
      this.#heldMigrations.release(migration.vm);
    }
    let hasQueuedMigration = false;
    for (const migration of this.#migrationsInState('waiting')) {
      if (this.#mustWaitForCutover(migration)) continue;
      const demand = demandEstimator.demandOf(migration);
      const mustWait =
        this.#mustWait(migration) || otherMigrations.some(({ vm }) => vm === migration.vm);
      if (mustWait || (!this.#hasDestinationTimedOut(migration.to) && !scheduler.canAdmit(demand)))
        hasQueuedMigration = true;
      else if (this.#tryStartMigration(migration, cluster)) {
        if (isCutoverUnderway) this.#heldMigrations.release(migration.vm);
        scheduler.add(demand);
        running.push({ move: migration, demand });
      }
    }
    this.#hasCopyingOrQueuedMigration =
      hasQueuedMigration || running.some(({ move: migration }) => !isIdle(migration));
    return running
      .filter(({ move: migration }) => !this.#unreachableSinceUsByHost.has(migration.from))
      .map(({ move: migration, demand }) => {
        const { vm, from, to, retries = 0 } = migration;
        const maxBandwidth =
          isIdle(migration) || isFinishing(migration) ? 0 : scheduler.limit(demand);
        const isWithdrawn = this.#hasDestinationTimedOut(to) && !isIdle(migration);
        const hold = this.#heldMigrations.holdOrderFieldsFor(vm, this.#plan);
        return { vm, from, to, retries, maxBandwidth, isWithdrawn, ...hold };
      });
  }

  #mustWaitForCutover(migration: PlannedMove): boolean {
    return awaitsCutover(this.#plan) && isDeferredToCutover(migration);
  }

  /** Tracks unreachable hosts, and ends a migration whose source will never report. */
  #trackUnreachableHosts({ vm, from, to, state }: PlannedMove, cluster: Cluster): void {
    for (const host of [from, to]) {
      if (findHostFacts(cluster, host) !== undefined) this.#unreachableSinceUsByHost.delete(host);
      else if (!this.#unreachableSinceUsByHost.has(host))
        this.#unreachableSinceUsByHost.set(host, this.#nowUs);
    }
    if (state === 'moving' && !this.#unreachableSinceUsByHost.has(from)) return;
    const host = hostOfVm(cluster, vm)?.name ?? from;
    const isOwner = cluster.ownerOf === undefined || cluster.ownerOf(vm) === host;
    if (host !== from && isOwner) {
      if (state === 'waiting')
        return this.#updateMigration(vm, { state: 'moved', to: host, problem: null });
      // Only the source knows whether the VM arrived unchanged, so it gets time to return.
      if (this.#unreachableForUs(from) < SOURCE_RESULT_TIMEOUT_US) return;
      return this.#updateMigration(vm, {
        state: 'moved',
        to: host,
        problem: verificationUnknownProblem(vm, from),
      });
    }
    // A held migration outlasts its agent, so its source has until the cutover to return.
    const isHeld =
      awaitsCutover(this.#plan) && this.#heldMigrations.idleHeldMigrationOf(vm) !== undefined;
    if (isHeld || this.#unreachableForUs(from) < SOURCE_SILENCE_TIMEOUT_US) return;
    this.#fail(
      vm,
      'ERR_DWCP_PEER_UNREACHABLE',
      `"${from}", the source of "${vm}", does not answer`,
    );
  }

  #mustWait({ vm, from, to }: PlannedMove): boolean {
    if (
      this.#unreachableSinceUsByHost.has(from) ||
      this.#nowUs < (this.#retryAtUsByVm.get(vm) ?? 0)
    )
      return true;
    return this.#unreachableSinceUsByHost.has(to) && !this.#hasDestinationTimedOut(to);
  }

  /**
   * Starts the migration if it is legal now. Otherwise it waits while other migrations may still
   * make it legal, and then gets another destination or fails.
   */
  #tryStartMigration(
    { vm, from, to, problem: lastProblem }: PlannedMove,
    cluster: Cluster,
  ): boolean {
    const check = new PlanStepChecker(this.#plan, cluster);
    const refusingHosts = this.#refusingHostsByVm.get(vm) ?? [];
    const isPlanStalled = this.#nowUs - (this.#lastActiveUs ?? 0) >= RETRY_DELAY_US;
    if (refusingHosts.includes(to)) {
      const next = check.alternativeHost(vm, refusingHosts);
      // The source's last report may still show the VM in the migration that was refused.
      const isBusy = hostOfVm(cluster, vm)?.vms.some(({ name, held }) => name === vm && held);
      if (next === undefined && isBusy && !isPlanStalled) return false;
      this.#updateMigration(
        vm,
        next === undefined
          ? { state: 'failed' }
          : {
              to: next,
              problem: lastProblem && refusalWithHostName(vm, to, lastProblem),
              estimate: undefined,
            },
      );
      return false;
    }
    const refusal = check.refusal(vm, to);
    if (refusal === null) {
      this.#lastActiveUs = this.#nowUs;
      this.#updateMigration(vm, { state: 'moving', problem: null });
      return true;
    }
    if (!isPlanStalled && !this.#hasDestinationTimedOut(to)) return false;
    const message = `"${vm}" can no longer migrate to "${to}": ${refusal}`;
    // Only an evacuation may switch to another destination. Other plans chose `to` on purpose.
    const alternativeHost =
      this.#plan.goal.type === 'evacuate' ? check.alternativeHost(vm, refusingHosts) : undefined;
    if (alternativeHost !== undefined) {
      this.#lastActiveUs = this.#nowUs;
      const problem = { code: 'ERR_DWCP_PLACEMENT', message, hint: null };
      this.#updateMigration(vm, { to: alternativeHost, problem, estimate: undefined });
    } else if (isPlanStalled && hostOfVm(cluster, vm) === undefined) {
      this.#fail(vm, 'ERR_DWCP_GUEST_UNKNOWN', `"${vm}" is not on "${from}" any more`);
    } else if (isPlanStalled) this.#fail(vm, 'ERR_DWCP_PLACEMENT', message);
    return false;
  }

  #onReport(vm: string, report: PlannedMigrationReport): void {
    const migration = this.#migrationsInState('moving').find((each) => each.vm === vm);
    if (migration === undefined) return;
    if (report.type === 'moving' && report.isFinishing) this.#finishingVms.add(vm);
    else this.#finishingVms.delete(vm);
    if (report.type === 'moving')
      return report.hold && this.#heldMigrations.onHeldMigrationReported(vm, report.hold);
    const wasCancelled = this.#heldMigrations.holdOrderFieldsFor(vm, this.#plan).hold === 'cancel';
    this.#heldMigrations.forget(vm);
    if (report.type === 'moved') {
      const { problem = null, warnings } = report;
      return this.#updateMigration(vm, {
        state: 'moved',
        problem,
        ...((warnings || migration.warnings) && { warnings }),
      });
    }
    if (report.type === 'busy' || wasCancelled)
      return this.#updateMigration(vm, { state: 'waiting' });
    const { problem } = report;
    const retries = (migration.retries ?? 0) + 1;
    if (isCannotHoldMigrationError(problem)) {
      return this.#updateMigration(vm, {
        state: 'waiting',
        problem: deferredToCutoverProblem(problem.message),
        retries,
      });
    }
    if (ADMISSION_ERROR_CODES.has(problem.code) && this.#plan.goal.type === 'evacuate') {
      this.#refusingHostsByVm.set(vm, [...(this.#refusingHostsByVm.get(vm) ?? []), migration.to]);
      return this.#updateMigration(vm, { state: 'waiting', problem, retries });
    }
    const shouldRetry = TRANSIENT_ERROR_CODES.has(problem.code) && retries <= MIGRATION_RETRIES_MAX;
    this.#retryAtUsByVm.set(vm, this.#nowUs + retries * RETRY_DELAY_US);
    this.#updateMigration(
      vm,
      shouldRetry ? { state: 'waiting', problem, retries } : { state: 'failed', problem },
    );
  }

  #unreachableForUs(host: string): number {
    return this.#nowUs - (this.#unreachableSinceUsByHost.get(host) ?? this.#nowUs);
  }

  #hasDestinationTimedOut(destination: string): boolean {
    return this.#unreachableForUs(destination) >= DESTINATION_SILENCE_TIMEOUT_US;
  }

  #migrationsInState(wantedState: PlannedMove['state']): readonly PlannedMove[] {
    return this.#plan.moves.filter(({ state }) => state === wantedState);
  }

  #fail(vm: string, code: string, message: string): void {
    const hint = 'The cluster has changed since the plan was made. Make a new plan.';
    this.#updateMigration(vm, { state: 'failed', problem: { code, message, hint } });
  }

  #updateMigration(vm: string, change: Partial<PlannedMove>): void {
    const migrations = this.#plan.moves.map((migration) =>
      migration.vm === vm ? updatedMigration(migration, change) : migration,
    );
    this.#plan = { ...this.#plan, moves: migrations };
  }

  #endPlanIfFinished(): void {
    if (this.#plan.state === 'stopping') {
      for (const { vm } of this.#migrationsInState('waiting'))
        this.#updateMigration(vm, { state: 'stopped' });
    }
    const isOver = this.#plan.state !== 'ended' && !this.#plan.moves.some(isMigrationUnfinished);
    if (isOver) this.#plan = withPlanState(this.#plan, 'ended');
  }
}

/**
 * Returns the plan in its new state, and asserts that the transition is allowed. The state is kept
 * in the plan object itself, because that object is what gets stored.
 */
function withPlanState(plan: Plan, state: Plan['state']): Plan {
  new PhaseMachine('a plan', PLAN_TRANSITIONS, plan.state).enter(state);
  return { ...plan, state };
}

function verificationUnknownProblem(vm: string, from: string): PlacementProblem {
  const message = `"${from}" fell silent before it reported whether "${vm}" arrived unchanged`;
  const hint = `Once ${from} is back, see the result there with: dwcp migrations`;
  return { code: 'ERR_DWCP_OUTCOME_UNKNOWN', message, hint };
}

/** A refusal need not name its host, and the migration now shows another one. */
function refusalWithHostName(
  vm: string,
  host: string,
  refusal: PlacementProblem,
): PlacementProblem {
  return { ...refusal, message: `"${vm}" cannot migrate to "${host}": ${refusal.message}` };
}

function updatedMigration(migration: PlannedMove, change: Partial<PlannedMove>): PlannedMove {
  const { state } = change;
  if (state !== undefined)
    new PhaseMachine('a planned migration', MIGRATION_TRANSITIONS, migration.state).enter(state);
  return { ...migration, ...change };
}

function sourceAndVmKeyOf({ vm, from }: MigrationRoute): string {
  return `${from} ${vm}`;
}
