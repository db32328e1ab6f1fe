/**
 * Shrinks fault plans under fast-check by removing faults. Its own shrinking would lower each number
 * of each fault in turn, which takes thousands of simulations and mostly only shifts their timing.
 */
import fc from 'fast-check';
import { calmPlan, type FaultKind, type FaultPlan, faultCount } from './world/fault-plan.ts';

/** How many plans with a single fault to try, for each fault that success would remove. */
const TRIES_PER_FAULT = 32;
const TRIES_MAX = 96;
/** Multiples of the golden ratio spread evenly over an interval, however many are taken. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/** Slow links and disks stretch the moment that a single fault must hit. */
const SLOW_PLAN: FaultPlan = {
  ...calmPlan,
  network: { ...calmPlan.network, latencyMaxUs: 20_000 },
  disk: { ...calmPlan.disk, latencyMaxUs: 20_000 },
};

/** What a smaller plan must respect. */
interface Bounds {
  readonly hosts: number;
  readonly durationUs: number;
  /** A plan has at least one fault from each of these groups. */
  readonly models: readonly (readonly FaultKind[])[];
}

export class ShrinkingPlans extends fc.Arbitrary<FaultPlan> {
  readonly #plans: fc.Arbitrary<FaultPlan>;
  readonly #bounds: Bounds;

  constructor(plans: fc.Arbitrary<FaultPlan>, bounds: Bounds) {
    super();
    this.#plans = plans;
    this.#bounds = bounds;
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
      this.#bounds.models.every((kinds) => faults.some(({ kind }) => kinds.includes(kind)));
    return fc
      .stream(smallerPlans(plan))
      .join(singleFaults(plan, this.#bounds))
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

/**
 * Often one fault causes the failure, and the others only bring the run into the state in which it
 * does. Removing them hides the failure, so this tries each kind alone, at other times and hosts.
 */
function* singleFaults(plan: FaultPlan, { hosts, durationUs }: Bounds): Generator<FaultPlan> {
  const tries = Math.min(TRIES_MAX, TRIES_PER_FAULT * (faultCount(plan) - 1));
  const faults = [...new Map(plan.faults.map((fault) => [fault.kind, fault])).values()];
  for (let round = 0; round < tries / Math.max(1, faults.length); round += 1) {
    const atUs = Math.round(((round * GOLDEN_RATIO) % 1) * durationUs);
    for (const fault of faults) {
      const shiftedFault =
        'host' in fault ? { ...fault, atUs, host: round % hosts } : { ...fault, atUs };
      yield { ...SLOW_PLAN, faults: [shiftedFault] };
    }
  }
}
