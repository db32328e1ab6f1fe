/**
 * Helpers for candidate migrations, each given as a VM index and a host index: their cost, and an
 * order that obeys the placement rules.
 */
import type { PlacementChecker } from './checker.ts';

export interface HostAssignment {
  readonly vm: number;
  readonly host: number;
}

/**
 * The cluster's total cost after the migration. Rounded, because floating-point sums drift and
 * equivalent hosts must compare equal.
 */
export function costAfterAssignment(
  { evaluator }: PlacementChecker,
  { vm, host }: HostAssignment,
): number {
  const currentHost = evaluator.hostOf(vm);
  evaluator.move(vm, host);
  const { cost } = evaluator;
  evaluator.move(vm, currentHost);
  return Math.abs(Math.round(cost * 1000) / 1000);
}

/**
 * Reorders the migrations as little as possible so that each obeys the placement rules after those
 * before it. Returns null if no such order was found. The placement in `checker` is left unchanged.
 */
export function reorderToSatisfyRules(
  checker: PlacementChecker,
  assignments: readonly HostAssignment[],
): readonly HostAssignment[] | null {
  const { evaluator } = checker;
  const targets = new Map(assignments.map(({ vm, host }) => [vm, host]));
  const originalAssignments = assignments.map(({ vm }) => ({ vm, host: evaluator.hostOf(vm) }));
  const ordered = new Set<HostAssignment>();
  const canRunNext = (assignment: HostAssignment): boolean =>
    !ordered.has(assignment) &&
    checker.refusals(assignment.vm, assignment.host, targets).length === 0;
  for (
    let next = assignments.find(canRunNext);
    next !== undefined;
    next = assignments.find(canRunNext)
  ) {
    evaluator.move(next.vm, next.host);
    ordered.add(next);
  }
  for (const { vm, host } of originalAssignments) evaluator.move(vm, host);
  return ordered.size === assignments.length ? [...ordered] : null;
}
