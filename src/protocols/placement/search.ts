/**
 * Local search: moves one VM or swaps two, and keeps the change unless it makes the placement
 * worse. It can be stopped at any time, and is deterministic for a given seed.
 */
import type { SeededStream } from '../../util/seeded-stream.ts';
import type { Evaluator } from './evaluator.ts';

/** Every third step is a swap, because only a swap can get a VM onto a full host. */
const SWAP_EVERY = 3;

export class Search {
  readonly #evaluator: Evaluator;
  readonly #random: SeededStream;
  readonly #movable: readonly number[];
  readonly #hostCount: number;

  /** `movable` are the VMs that the search may touch; default all. */
  constructor(evaluator: Evaluator, random: SeededStream, movable?: readonly number[]) {
    const { vms, hosts } = evaluator.problem;
    this.#evaluator = evaluator;
    this.#random = random;
    this.#movable = movable ?? [...vms.keys()];
    this.#hostCount = hosts.length;
  }

  run(steps: number): void {
    if (this.#movable.length === 0 || this.#hostCount < 2) return;
    for (let step = 0; step < steps; step += 1) {
      if (step % SWAP_EVERY === 0) this.#swap();
      else this.#shift();
    }
  }

  #shift(): void {
    const evaluator = this.#evaluator;
    const vm = this.#randomMovableVm();
    const host = this.#random.below(this.#hostCount);
    const from = evaluator.hostOf(vm);
    if (host === from || !evaluator.mayFit(vm, host)) return;
    const { violationCount, cost } = evaluator;
    evaluator.move(vm, host);
    if (this.#isWorse(violationCount, cost)) evaluator.move(vm, from);
  }

  #swap(): void {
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
    return this.#movable[this.#random.below(this.#movable.length)] as number;
  }

  /** A placement that breaks fewer constraints is better at any cost. */
  #isWorse(broken: number, cost: number): boolean {
    const now = this.#evaluator;
    return now.violationCount > broken || (now.violationCount === broken && now.cost > cost);
  }
}
