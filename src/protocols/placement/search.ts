/**
 * Local search: moves one VM or swaps two, and keeps the change unless it makes the placement
 * worse. It can be stopped at any time, and is deterministic for a given seed.
 */
import type { SeededRandomStream } from '../../util/seeded-stream.ts';
import type { PlacementEvaluator } from './evaluator.ts';

/** Every third step is a swap, because only a swap can get a VM onto a full host. */
const SWAP_INTERVAL_STEPS = 3;

export class LocalSearch {
  readonly #evaluator: PlacementEvaluator;
  readonly #random: SeededRandomStream;
  readonly #movableVms: readonly number[];
  readonly #hostCount: number;

  /** `movableVms` are the VMs that the search may touch; default all. */
  constructor(
    evaluator: PlacementEvaluator,
    random: SeededRandomStream,
    movableVms?: readonly number[],
  ) {
    const { vms, hosts } = evaluator.problem;
    this.#evaluator = evaluator;
    this.#random = random;
    this.#movableVms = movableVms ?? [...vms.keys()];
    this.#hostCount = hosts.length;
  }

  run(steps: number): void {
    if (this.#movableVms.length === 0 || this.#hostCount < 2) return;
    for (let step = 0; step < steps; step += 1) {
      if (step % SWAP_INTERVAL_STEPS === 0) this.#tryRandomSwap();
      else this.#tryRandomReassignment();
    }
  }

  #tryRandomReassignment(): void {
    const evaluator = this.#evaluator;
    const vm = this.#randomMovableVm();
    const host = this.#random.below(this.#hostCount);
    const from = evaluator.hostOf(vm);
    if (host === from || !evaluator.mayFit(vm, host)) return;
    const { violationCount, cost } = evaluator;
    evaluator.move(vm, host);
    if (this.#isWorse(violationCount, cost)) evaluator.move(vm, from);
  }

  #tryRandomSwap(): void {
    const evaluator = this.#evaluator;
    const one = this.#randomMovableVm();
    const other = this.#randomMovableVm();
    const oneHost = evaluator.hostOf(one);
    const otherHost = evaluator.hostOf(other);
    if (oneHost === otherHost) return;
    const { violationCount, cost } = evaluator;
    evaluator.move(one, otherHost);
    evaluator.move(other, oneHost);
    if (!this.#isWorse(violationCount, cost)) return;
    evaluator.move(other, otherHost);
    evaluator.move(one, oneHost);
  }

  #randomMovableVm(): number {
    return this.#movableVms[this.#random.below(this.#movableVms.length)] as number;
  }

  /** A placement that breaks fewer constraints is better at any cost. */
  #isWorse(previousViolations: number, cost: number): boolean {
    const evaluator = this.#evaluator;
    return (
      evaluator.violationCount > previousViolations ||
      (evaluator.violationCount === previousViolations && evaluator.cost > cost)
    );
  }
}
