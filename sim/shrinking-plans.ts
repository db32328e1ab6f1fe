/**
 * Shrinks fault plans under fast-check by removing faults. Its own shrinking would lower each number
 * of each fault in turn, which takes thousands of simulations and mostly only shifts their timing.
 */
import fc from 'fast-check';
import { calmPlan, type FaultKind, type FaultPlan } from './world/fault-plan.ts';

export class ShrinkingPlans extends fc.Arbitrary<FaultPlan> {
  readonly #plans: fc.Arbitrary<FaultPlan>;
  readonly #models: readonly (readonly FaultKind[])[];

  /** A smaller plan keeps at least one fault from each of `models`. */
  constructor(plans: fc.Arbitrary<FaultPlan>, models: readonly (readonly FaultKind[])[]) {
    super();
    this.#plans = plans;
    this.#models = models;
  }

  generate(random: fc.Random, biasFactor: number | undefined): fc.Value<FaultPlan> {
    return new fc.Value(this.#plans.generate(random, biasFactor).value, undefined);
  }

  /** True for any plan, so that fast-check also shrinks those given as `examples`. */
  canShrinkWithoutContext(value: unknown): value is FaultPlan {
    return Array.isArray((value as Partial<FaultPlan> | null)?.faults);
  }

  shrink(plan: FaultPlan): fc.Stream<fc.Value<FaultPlan>> {
    const seen = new Set([JSON.stringify(plan)]);
    const isNew = (smaller: FaultPlan): boolean =>
      seen.size < seen.add(JSON.stringify(smaller)).size;
    const hasEveryModel = ({ faults }: FaultPlan): boolean =>
      this.#models.every((kinds) => faults.some(({ kind }) => kinds.includes(kind)));
    return fc
      .stream(smallerPlans(plan))
      .filter((smaller) => hasEveryModel(smaller) && isNew(smaller))
      .map((smaller) => new fc.Value(smaller, undefined));
  }
}

/** The largest steps come first, because fast-check takes the first plan that still fails. */
function* smallerPlans(plan: FaultPlan): Generator<FaultPlan> {
  const { faults, network } = plan;
  yield { ...calmPlan, faults };
  for (let size = faults.length; size > 0; size = Math.floor(size / 2)) {
    for (let from = 0; from < faults.length; from += size) {
      yield { ...plan, faults: faults.toSpliced(from, size) };
    }
  }
  yield { ...plan, buggify: calmPlan.buggify };
  for (const noise of ['lossPermyriad', 'duplicatePermyriad', 'reorderPermyriad'] as const) {
    yield { ...plan, network: { ...network, [noise]: 0 } };
  }
}
