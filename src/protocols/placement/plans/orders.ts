/**
 * The source host's side of a placement plan. The host that runs the plan sends an order for each
 * migration, and this class carries it out. An order may arrive twice, so a repeated order only
 * gets a status report. After a restart, the outcome of an order is derived from the VM's process
 * and the replicated log.
 */

import type { MigrateOptions } from '../../../ports/migration.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { HeldMove, PlacementProblem, PlanGoal } from '../../../ports/placement.ts';
import { assert } from '../../../util/assert.ts';
import type { Outcome } from '../../../util/errors.ts';
import {
  type MigrationOrder,
  type PlannedMigrationReport,
  TRANSIENT_ERROR_CODES,
} from './plan-run.ts';

type ConvergenceOptions = Pick<
  MigrateOptions,
  'maxDowntimeCeilingMs' | 'throttlePercentMax' | 'allowPostcopy'
>;

/** Picks the options that a plan passes on to each migration, and leaves out the unset ones. */
export function convergenceOptionsOf({
  maxDowntimeCeilingMs,
  throttlePercentMax,
  allowPostcopy,
}: {
  readonly [K in keyof ConvergenceOptions]?: ConvergenceOptions[K] | null | undefined;
}): ConvergenceOptions {
  const options = { maxDowntimeCeilingMs, throttlePercentMax, allowPostcopy };
  return Object.fromEntries(
    Object.entries(options).filter(([, value]) => (value ?? null) !== null),
  );
}

export interface PlanMigrationOrder extends Omit<MigrationOrder, 'from'>, ConvergenceOptions {
  readonly planId: string;
  readonly operator: string;
  /** The plan's goal, for the cluster's history. */
  readonly reason?: string | undefined;
  /** The downtime limit for this migration; 0 selects the source's default. */
  readonly maxDowntimeMs: number;
  readonly disks?: PlanGoal['disks'];
  readonly mayBeStopped?: boolean | undefined;
}

/** One attempt at one migration of a plan. */
export type MigrationAttempt = Pick<PlanMigrationOrder, 'planId' | 'vm' | 'retries'>;

export interface Order {
  readonly migration: PlanMigrationOrder;
  /** The host that runs the plan. */
  readonly planner: string;
}

export interface OrderDependencies {
  readonly self: string;
  readonly trustsPeers: () => boolean;
  readonly ownershipOf: (vm: string) => VmOwnership | null;
  /** The host with the local files of a stopped VM. */
  readonly hostOfStoppedVm?: (vm: string) => string | undefined;
  /** Undefined when this host has no process of the VM, and is not sending its files. */
  readonly guest: (vm: string) => { readonly migrationId: string | null } | undefined;
  /** Whether the VM has left with all of its memory, and only the verification or clean-up remains. */
  readonly isFinishing?: (vm: string) => boolean;
  /** The VM's held migration from this host, if it has one. */
  readonly heldMigrationOf: (vm: string) => HeldMigration | undefined;
  /** What the verification of the VM's last migration from this host found to differ, or null. */
  readonly verificationProblemOf: (vm: string) => PlacementProblem | null;
}

export interface HeldMigration extends HeldMove {
  readonly migrationId: string;
  readonly to: string;
  /** It began before this agent started, which therefore cannot know who asked for it. */
  readonly predatesAgentStart: boolean;
  readonly isHolding: boolean;
  readonly isCuttingOver: boolean;
  /** Why its last cutover did not happen. */
  readonly problem: PlacementProblem | null;
}

export type OrderInput =
  | ({ readonly type: 'order' } & Order)
  /**
   * The migration that the plan ordered has ended. Even a success may carry a problem, if the
   * comparison of source and destination memory found pages that differ.
   */
  | ({ readonly type: 'ended'; readonly outcome: Outcome<PlacementProblem | null> } & Order);

export type OrderEffect =
  /** Starts the ordered migration. Its result comes back as the input `ended`. */
  | { readonly type: 'migrate' }
  /**
   * Actions on a running migration: `attribute` records which plan and operator asked for it,
   * `cancel` cancels it, and `limit` sets its bandwidth limit.
   */
  | { readonly type: 'attribute' | 'cancel' | 'limit'; readonly migrationId: string }
  | { readonly type: 'cutover'; readonly migrationId: string }
  /** Ends a held migration with the problem that prevents its cutover. */
  | { readonly type: 'giveUp'; readonly migrationId: string; readonly problem: PlacementProblem };

/**
 * The result of handling one input: the effects to perform, and the status report for the host that
 * runs the plan.
 */
export interface OrderHandlerResult {
  readonly effects: readonly OrderEffect[];
  readonly report: PlannedMigrationReport;
}

/**
 * How many migration results are remembered, so that a repeated request gets the same answer
 * instead of starting another migration.
 */
const REPORTS_KEPT_MAX = 4_096;
/**
 * How often a plan tries a cutover before it gives up. Until then the problem that it sees may stem
 * from an operator's attempt long ago.
 */
const CUTOVER_TRIES_BEFORE_GIVING_UP = 2;

export class MigrationOrderHandler {
  readonly #dependencies: OrderDependencies;
  /**
   * The latest status of each migration attempt that a plan ordered: `moving` while it runs, and
   * then its result.
   */
  readonly #reportByAttempt = new Map<string, PlannedMigrationReport>();
  /** For each VM that is migrating for a plan, the latest order received for that migration. */
  readonly #latestOrderByVm = new Map<string, PlanMigrationOrder>();

  /** How often each VM's plan has asked for its cutover. */
  readonly #cutoverAttemptCountByVm = new Map<string, number>();

  constructor(known: OrderDependencies) {
    this.#dependencies = known;
  }

  step(input: OrderInput): OrderHandlerResult {
    if (input.type === 'order') return this.#onOrder(input);
    return { effects: [], report: this.#onMigrationEnded(input.migration, input.outcome) };
  }

  #onOrder({ migration, planner }: Order): OrderHandlerResult {
    const { self, trustsPeers } = this.#dependencies;
    // Under PBFT, an order from a malicious host could otherwise make the owner hand over its VM.
    if (planner !== self && !trustsPeers())
      return { effects: [], report: { type: 'failed', problem: refusedUnderPbftProblem(self) } };
    const known =
      this.#reportByAttempt.get(attemptKeyOf(migration)) ??
      this.#reportIfMigratingOrArrived(migration);
    if (known?.type === 'moving') return this.#updateRunningMigration(migration);
    this.#latestOrderByVm.delete(migration.vm);
    if (known !== null) return { effects: [], report: known };
    if (migration.isWithdrawn)
      return {
        effects: [],
        report: this.#storeReport(migration, destinationLostReport(migration)),
      };
    if (migration.hold === 'cancel') return { effects: [], report: { type: 'busy' } };
    this.#latestOrderByVm.set(migration.vm, migration);
    return {
      effects: [{ type: 'migrate' }],
      report: this.#storeReport(migration, { type: 'moving' }),
    };
  }

  #onMigrationEnded(
    migration: PlanMigrationOrder,
    outcome: Outcome<PlacementProblem | null>,
  ): PlannedMigrationReport {
    assert(
      this.#reportByAttempt.get(attemptKeyOf(migration))?.type === 'moving',
      'only a running migration ends',
    );
    this.#cutoverAttemptCountByVm.delete(migration.vm);
    const wasWithdrawn = this.#latestOrderByVm.get(migration.vm)?.isWithdrawn === true;
    this.#latestOrderByVm.delete(migration.vm);
    if (outcome.ok) return this.#storeReport(migration, completedReport(outcome.value));
    if (wasWithdrawn) return this.#storeReport(migration, destinationLostReport(migration));
    const { code, message, hint } = outcome.error;
    if (code === 'ERR_DWCP_LIMIT') {
      // The host has reached its limit on concurrent migrations.
      this.#reportByAttempt.delete(attemptKeyOf(migration));
      return { type: 'busy' };
    }
    return this.#storeReport(migration, { type: 'failed', problem: { code, message, hint } });
  }

  #updateRunningMigration(migration: PlanMigrationOrder): OrderHandlerResult {
    const effects = this.#applyOrderChanges(migration);
    // A held plan counts a migration as idle until its end.
    if (migration.hold === undefined && this.#dependencies.isFinishing?.(migration.vm))
      return { effects, report: { type: 'moving', isFinishing: true } };
    const heldMigration =
      migration.hold === undefined ? undefined : this.#dependencies.heldMigrationOf(migration.vm);
    if (heldMigration === undefined) return { effects, report: { type: 'moving' } };
    const hold = heldMigration.isHolding && { hold: { downtimeMs: heldMigration.downtimeMs } };
    return {
      effects: [...effects, ...this.#applyHeldMigrationOrder(migration, heldMigration)],
      report: { type: 'moving', ...hold },
    };
  }

  #applyHeldMigrationOrder(
    { vm, hold }: PlanMigrationOrder,
    heldMigration: HeldMigration,
  ): readonly OrderEffect[] {
    const { migrationId, isCuttingOver, problem, downtimeMs } = heldMigration;
    if (hold === 'keep') this.#cutoverAttemptCountByVm.delete(vm);
    if (hold === 'cancel') return [{ type: 'cancel', migrationId }];
    if (hold !== 'cutover' || isCuttingOver || downtimeMs === null) return [];
    const attempts = this.#cutoverAttemptCountByVm.get(vm) ?? 0;
    if (
      attempts >= CUTOVER_TRIES_BEFORE_GIVING_UP &&
      problem !== null &&
      !TRANSIENT_ERROR_CODES.has(problem.code)
    ) {
      return [{ type: 'giveUp', migrationId, problem }];
    }
    this.#cutoverAttemptCountByVm.set(vm, attempts + 1);
    return [{ type: 'cutover', migrationId }];
  }

  /**
   * Updates a running migration when the plan repeats its order, which may cancel it or change its
   * bandwidth. The bandwidth is set only when the plan changes it, so that an operator's own `dwcp
   * limit` is not overwritten.
   */
  #applyOrderChanges(migration: PlanMigrationOrder): readonly OrderEffect[] {
    const migrationId = this.#dependencies.guest(migration.vm)?.migrationId ?? null;
    const previousOrder = this.#latestOrderByVm.get(migration.vm);
    if (migrationId === null || previousOrder?.isWithdrawn === true) return [];
    this.#latestOrderByVm.set(migration.vm, migration);
    // A restarted agent has forgotten which plan and operator requested the migration.
    const effects: OrderEffect[] =
      previousOrder === undefined ? [{ type: 'attribute', migrationId }] : [];
    if (migration.isWithdrawn) return [...effects, { type: 'cancel', migrationId }];
    if (migration.maxBandwidth === (previousOrder?.maxBandwidth ?? 0)) return effects;
    return [...effects, { type: 'limit', migrationId }];
  }

  /**
   * The status of an ordered VM that is already migrating or has already arrived, for example after
   * an agent restart. Null if the migration should start now.
   */
  #reportIfMigratingOrArrived(order: PlanMigrationOrder): PlannedMigrationReport | null {
    const { vm, to, hold, mayBeStopped } = order;
    const heldMigration = this.#dependencies.heldMigrationOf(vm);
    if (heldMigration !== undefined) {
      // A plan must not cut over or cancel a migration that somebody else holds.
      const mayBelongToPlan =
        hold !== undefined && heldMigration.to === to && heldMigration.predatesAgentStart;
      return { type: mayBelongToPlan ? 'moving' : 'busy' };
    }
    const entry = this.#dependencies.ownershipOf(vm);
    const guest = this.#dependencies.guest(vm);
    const host = entry?.owner ?? (mayBeStopped && this.#dependencies.hostOfStoppedVm?.(vm));
    if (guest === undefined && host === to)
      return completedReport(this.#dependencies.verificationProblemOf(vm));
    if (guest === undefined || guest.migrationId === null) return null;
    return { type: entry?.migration?.to === to || entry?.owner === to ? 'moving' : 'busy' };
  }

  #storeReport(
    migration: PlanMigrationOrder,
    report: PlannedMigrationReport,
  ): PlannedMigrationReport {
    this.#reportByAttempt.set(attemptKeyOf(migration), report);
    for (const [key, { type }] of this.#reportByAttempt) {
      if (this.#reportByAttempt.size <= REPORTS_KEPT_MAX) break;
      if (type !== 'moving') this.#reportByAttempt.delete(key);
    }
    return report;
  }
}

function completedReport(problem: PlacementProblem | null): PlannedMigrationReport {
  return problem === null ? { type: 'moved' } : { type: 'moved', problem };
}

export function refusedUnderPbftProblem(self: string): PlacementProblem {
  const message = `"${self}" accepts no requests from other hosts while the cluster runs pbft`;
  const hint = `Run the plan through the agent of ${self}.`;
  return { code: 'ERR_DWCP_UNSUPPORTED', message, hint };
}

function destinationLostReport({ to }: PlanMigrationOrder): PlannedMigrationReport {
  const message = `the destination "${to}" does not answer`;
  return {
    type: 'failed',
    problem: {
      code: 'ERR_DWCP_PEER_UNREACHABLE',
      message,
      hint: `Check the agent on ${to}, then plan again.`,
    },
  };
}

function attemptKeyOf({ planId, retries, vm }: MigrationAttempt): string {
  return `${planId} ${retries} ${vm}`;
}
