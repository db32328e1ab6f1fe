/**
 * What a running plan knows about its held migrations. None of it is stored, because predictions
 * change all the time, and the sources report them again after a restart.
 */
import type { HeldMove, PlacementProblem, Plan, PlannedMove } from '../../../ports/placement.ts';

/** What a source must do with a held migration. */
export const HELD_MIGRATION_ORDERS = ['keep', 'cutover', 'cancel'] as const;
export type HeldMigrationOrder = (typeof HELD_MIGRATION_ORDERS)[number];

const DEFERRED_TO_CUTOVER_HINT =
  'The plan migrates this VM after its cutover, without a copy made earlier.';

export class PlanHeldMigrations {
  /** The migrations that have made their copy, and so leave their link to others. */
  readonly #idleHeldMigrationByVm = new Map<string, HeldMove>();
  readonly #vmsCuttingOver = new Set<string>();

  onHeldMigrationReported(vm: string, hold: HeldMove): void {
    if (!this.#vmsCuttingOver.has(vm)) this.#idleHeldMigrationByVm.set(vm, hold);
  }

  idleHeldMigrationOf(vm: string): HeldMove | undefined {
    return this.#idleHeldMigrationByVm.get(vm);
  }

  release(vm: string): void {
    this.#idleHeldMigrationByVm.delete(vm);
    this.#vmsCuttingOver.add(vm);
  }

  /** Called when an attempt to migrate the VM has ended. */
  forget(vm: string): void {
    this.#idleHeldMigrationByVm.delete(vm);
    this.#vmsCuttingOver.delete(vm);
  }

  holdOrderFieldsFor(vm: string, plan: Plan): { readonly hold?: HeldMigrationOrder } {
    if (!usesHeldMigrations(plan)) return {};
    if (this.#vmsCuttingOver.has(vm)) return { hold: 'cutover' };
    return { hold: plan.state === 'stopping' ? 'cancel' : 'keep' };
  }
}

export function usesHeldMigrations({ goal }: Plan): boolean {
  return goal.hold === true || goal.cutoverAt !== undefined;
}

export function awaitsCutover(plan: Plan): boolean {
  return usesHeldMigrations(plan) && plan.state === 'running' && plan.isCutOver !== true;
}

/** The problem of a migration that cannot be held, and so waits for the plan's cutover. */
export function deferredToCutoverProblem(message: string): PlacementProblem {
  return { code: 'ERR_DWCP_UNSUPPORTED', message, hint: DEFERRED_TO_CUTOVER_HINT };
}

export function isDeferredToCutover({ problem }: PlannedMove): boolean {
  return problem?.hint === DEFERRED_TO_CUTOVER_HINT;
}
