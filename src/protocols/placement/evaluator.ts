/**
 * Evaluates placements: whether a placement is legal, what it costs, and which constraints a VM
 * would break on a host. Solvers, plans, `dwcp explain` and the benchmarks all use this one
 * implementation.
 */
import { assert } from '../../util/assert.ts';
import { HostLoads } from './host-loads.ts';
import { MoveTally } from './move-tally.ts';
import type { Problem, ProblemVm, Tie } from './problem.ts';
import { TieCounts } from './tie-counts.ts';

/** A constraint that a VM would break, with the index of the resource or tie (affinity rule). */
export type Breach =
  | { readonly type: 'allowed' }
  | { readonly type: 'room'; readonly resource: number }
  | { readonly type: Tie['type']; readonly tie: number };

interface Part {
  readonly counts: TieCounts;
  readonly tie: number;
  readonly isOther: boolean;
}

export class Evaluator {
  readonly problem: Problem;
  readonly loads: HostLoads;
  readonly #hosts: Int32Array;
  readonly #moves: MoveTally;
  /** For each VM, the ties (affinity rules) that involve it. */
  readonly #parts: readonly (readonly Part[])[];
  #brokenTies = 0;
  #misplaced = 0;

  constructor(problem: Problem) {
    const { vms, ties } = problem;
    this.problem = problem;
    this.loads = new HostLoads(problem);
    this.#moves = new MoveTally(problem);
    this.#hosts = Int32Array.from(vms, ({ host }) => host);
    const parts: Part[][] = vms.map(() => []);
    for (const [index, tie] of ties.entries()) {
      const counts = new TieCounts(tie);
      for (const vm of tie.members) {
        parts[vm]?.push({ counts, tie: index, isOther: false });
        counts.count(this.hostOf(vm), 1);
      }
      for (const vm of tie.type === 'near' ? tie.others : []) {
        parts[vm]?.push({ counts, tie: index, isOther: true });
        counts.countOther(this.hostOf(vm), 1);
      }
      this.#brokenTies += counts.broken;
    }
    this.#parts = parts;
    for (const vm of vms.keys()) this.#misplaced += this.#isMisplaced(vm);
  }

  hostOf(vm: number): number {
    return this.#hosts[vm] as number;
  }

  /** The number of rule violations; 0 means that the placement is legal. */
  get broken(): number {
    return this.#brokenTies + this.loads.overfull + this.#misplaced;
  }

  get cost(): number {
    return this.loads.cost + this.#moves.cost;
  }

  /** Moves the VM even if that breaks rules. */
  move(vm: number, host: number): void {
    const from = this.hostOf(vm);
    if (from === host) return;
    this.#misplaced -= this.#isMisplaced(vm);
    this.#hosts[vm] = host;
    this.#misplaced += this.#isMisplaced(vm);
    this.#moves.moved(vm, from, host);
    this.loads.change(vm, from, -1);
    this.loads.change(vm, host, 1);
    for (const { counts, isOther } of this.#partsOf(vm)) {
      const { zones } = counts.tie;
      if (zones[from] === zones[host]) continue;
      this.#brokenTies -= counts.broken;
      if (isOther) {
        counts.countOther(from, -1);
        counts.countOther(host, 1);
      } else {
        counts.count(from, -1);
        counts.count(host, 1);
      }
      this.#brokenTies += counts.broken;
    }
  }

  /** A fast necessary check: if this returns false, `breaches` refuses the move too. */
  mayFit(vm: number, host: number): boolean {
    return this.#vm(vm).allowed?.[host] !== 0 && this.loads.fits(vm, host);
  }

  /** The constraints that `vm` would break on `host`. Empty when the move is allowed. */
  breaches(vm: number, host: number): readonly Breach[] {
    const from = this.hostOf(vm);
    const found: Breach[] = this.#vm(vm).allowed?.[host] === 0 ? [{ type: 'allowed' }] : [];
    const parts = this.#partsOf(vm);
    const before = parts.map(({ counts }) => counts.broken);
    this.move(vm, host);
    for (const resource of this.problem.resources.keys()) {
      if (this.loads.room(host, resource) < 0) found.push({ type: 'room', resource });
    }
    for (const [at, { counts, tie, isOther }] of parts.entries()) {
      const { type } = counts.tie;
      // A move must reduce the violations of a `together` rule, and must not add to those of a
      // `spread` rule.
      const tolerated = (before[at] as number) - (type === 'together' ? 1 : 0);
      const isBroken =
        type === 'together' || type === 'spread'
          ? counts.broken > Math.max(0, tolerated)
          : counts.brokenAt(isOther ? from : host) > 0;
      if (isBroken && from !== host) found.push({ type, tie });
    }
    this.move(vm, from);
    return found;
  }

  /** The ties (affinity rules) that `vm` violates on its current host. */
  brokenTies(vm: number): readonly Breach[] {
    return this.#partsOf(vm)
      .filter(({ counts, isOther }) => !isOther && counts.blames(this.hostOf(vm)))
      .map(({ counts, tie }) => ({ type: counts.tie.type, tie }));
  }

  #partsOf(vm: number): readonly Part[] {
    return this.#parts[vm] as readonly Part[];
  }

  #vm(vm: number): ProblemVm {
    const entry = this.problem.vms[vm];
    assert(entry !== undefined, 'the VM index is in range');
    return entry;
  }

  #isMisplaced(vm: number): 0 | 1 {
    return this.#vm(vm).allowed?.[this.hostOf(vm)] === 0 ? 1 : 0;
  }
}
