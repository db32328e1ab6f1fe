/** Moves by the indices of a judge: what they cost, and in which order they are legal. */
import type { Judge } from './judge.ts';

export interface Choice {
  readonly vm: number;
  readonly host: number;
}

/** The cost of the whole group after the move, rounded: sums of doubles drift, and equal hosts must compare equal. */
export function costOf({ evaluator }: Judge, { vm, host }: Choice): number {
  const here = evaluator.hostOf(vm);
  evaluator.move(vm, host);
  const { cost } = evaluator;
  evaluator.move(vm, here);
  return Math.abs(Math.round(cost * 1000) / 1000);
}

/**
 * `choices` as near to their order as the rules allow, each legal after those before; null where no such order was found. The
 * judge is left as it was.
 */
export function inLegalOrder(judge: Judge, choices: readonly Choice[]): readonly Choice[] | null {
  const { evaluator } = judge;
  const targets = new Map(choices.map(({ vm, host }) => [vm, host]));
  const before = choices.map(({ vm }) => ({ vm, host: evaluator.hostOf(vm) }));
  const ordered = new Set<Choice>();
  const isNext = (choice: Choice): boolean =>
    !ordered.has(choice) && judge.refusals(choice.vm, choice.host, targets).length === 0;
  for (let next = choices.find(isNext); next !== undefined; next = choices.find(isNext)) {
    evaluator.move(next.vm, next.host);
    ordered.add(next);
  }
  for (const { vm, host } of before) evaluator.move(vm, host);
  return ordered.size === choices.length ? [...ordered] : null;
}
