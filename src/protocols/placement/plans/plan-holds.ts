/**
 * What a running plan knows about its held migrations. None of it is stored, because predictions
 * change all the time, and the sources report them again after a restart.
 */
import type { HeldMove, PlacementProblem, Plan, PlannedMove } from '../../../ports/placement.ts';

/** What a source must do with a held migration. */
export const HOLD_ORDERS = ['keep', 'cutover', 'cancel'] as const;
export type HoldOrder = (typeof HOLD_ORDERS)[number];

const AT_CUTOVER = 'The plan migrates this VM after its cutover, without a copy made earlier.';

export class PlanHolds {
  /** The migrations that have made their copy, and so leave their link to others. */
  readonly #idle = new Map<string, HeldMove>();
  readonly #released = new Set<string>();

  reported(vm: string, hold: HeldMove): void {
    if (!this.#released.has(vm)) this.#idle.set(vm, hold);
  }

  idle(vm: string): HeldMove | undefined {
    return this.#idle.get(vm);
  }

  release(vm: string): void {
    this.#idle.delete(vm);
    this.#released.add(vm);
  }

  /** Called when an attempt to migrate the VM has ended. */
  forget(vm: string): void {
    this.#idle.delete(vm);
    this.#released.delete(vm);
  }

  orderFor(vm: string, plan: Plan): { readonly hold?: HoldOrder } {
    if (!holds(plan)) return {};
    if (this.#released.has(vm)) return { hold: 'cutover' };
    return { hold: plan.state === 'stopping' ? 'cancel' : 'keep' };
  }
}

export function holds({ goal }: Plan): boolean {
  return goal.hold === true || goal.cutoverAt !== undefined;
}

export function awaitsCutover(plan: Plan): boolean {
  return holds(plan) && plan.state === 'running' && plan.isCutOver !== true;
}

/** The problem of a migration that cannot be held, and so waits for the plan's cutover. */
export function deferred(message: string): PlacementProblem {
  return { code: 'ERR_DWCP_UNSUPPORTED', message, hint: AT_CUTOVER };
}

export function isDeferred({ problem }: PlannedMove): boolean {
  return problem?.hint === AT_CUTOVER;
}
