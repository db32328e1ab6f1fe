/**
 * What a running plan knows about its held migrations. None of it is stored, because predictions
 * change all the time, and the sources report them again after a restart.
 */
import type { HeldMove, PlacementProblem, Plan, PlannedMove } from '../../../ports/placement.ts';

/** What a source must do with a held migration. */
export const HOLD_ORDERS = ['keep', 'cutover', 'cancel'] as const;
export type HoldOrder = (typeof HOLD_ORDERS)[number];

const DEFERRED_TO_CUTOVER_HINT =
  'The plan migrates this VM after its cutover, without a copy made earlier.';

export class PlanHolds {
  /** The migrations that have made their copy, and so leave their link to others. */
  readonly #idleHoldByVm = new Map<string, HeldMove>();
  readonly #vmsCuttingOver = new Set<string>();

  onHoldReported(vm: string, hold: HeldMove): void {
    if (!this.#vmsCuttingOver.has(vm)) this.#idleHoldByVm.set(vm, hold);
  }

  idleHoldOf(vm: string): HeldMove | undefined {
    return this.#idleHoldByVm.get(vm);
  }

  release(vm: string): void {
    this.#idleHoldByVm.delete(vm);
    this.#vmsCuttingOver.add(vm);
  }

  /** Called when an attempt to migrate the VM has ended. */
  forget(vm: string): void {
    this.#idleHoldByVm.delete(vm);
    this.#vmsCuttingOver.delete(vm);
  }

  orderFor(vm: string, plan: Plan): { readonly hold?: HoldOrder } {
    if (!isHoldPlan(plan)) return {};
    if (this.#vmsCuttingOver.has(vm)) return { hold: 'cutover' };
    return { hold: plan.state === 'stopping' ? 'cancel' : 'keep' };
  }
}

export function isHoldPlan({ goal }: Plan): boolean {
  return goal.hold === true || goal.cutoverAt !== undefined;
}

export function awaitsCutover(plan: Plan): boolean {
  return isHoldPlan(plan) && plan.state === 'running' && plan.isCutOver !== true;
}

/** The problem of a migration that cannot be held, and so waits for the plan's cutover. */
export function deferredProblem(message: string): PlacementProblem {
  return { code: 'ERR_DWCP_UNSUPPORTED', message, hint: DEFERRED_TO_CUTOVER_HINT };
}

export function isDeferredToCutover({ problem }: PlannedMove): boolean {
  return problem?.hint === DEFERRED_TO_CUTOVER_HINT;
}
