/**
 * Quickly proves that a history is not linearizable. Operations of unknown outcome make the exact
 * search exponential, because it must remember which of them it has used. This search lets each
 * take effect any number of times: if there is still no order, the history has none. It also counts
 * the fewest such operations that any order needs, in total and per resulting state. Needing more
 * than the history contains is a violation too.
 *
 * The search advances one return at a time. For each it keeps the possible configurations (state,
 * and operations linearized ahead of their return) with their least cost.
 */
import type { Model } from './models.ts';
import type { PlacedOperation } from './operation.ts';

/**
 * The index of the return that no order reaches, or `possible` if no violation was found, or
 * `unknown` if the search gave up.
 */
export type RepeatingVerdict = { readonly stuckAt: number } | 'possible' | 'unknown';

/** The set of open operations is a bit mask in one integer. */
const SLOTS_MAX = 30;
/** An object with more states than this is left to the exact search. */
const STATES_MAX = 1_000;
const CONFIGURATIONS_MAX = 200_000;
const STEPS_PER_CLOCK_CHECK = 1_024;
const NO_STATE = -1;
const NOT_TRIED = -2;
const ANYTHING = -1;
const NOTHING = -2;

interface Slotted {
  readonly bit: number;
  /** Operations with equal input and output share a kind. */
  readonly kind: number;
  readonly returnAt: number;
  readonly callAt: number;
  readonly observes: boolean;
}

interface ReachableState {
  readonly state: number;
  readonly cost: number;
}

export class RepeatingSearch<S, I, O> {
  readonly #model: Model<S, I, O>;
  readonly #deadlineMs: number;
  readonly #returns: readonly Slotted[] | null;
  /** The operations that may precede each return: called by then, and not over before. */
  readonly #open: readonly (readonly Slotted[])[];
  /** Kinds of unknown operations, and where the first of each kind was called. */
  readonly #unknownKinds: { readonly kind: number; readonly callAt: number }[] = [];
  readonly #unknown: readonly { readonly kind: number; readonly callAt: number }[];
  readonly #kinds = new Map<string, number>();
  readonly #samples: { readonly input: I; readonly output: O | undefined }[] = [];
  readonly #states = new Map<string, number>();
  readonly #values: S[] = [];
  /** The next state, by state and then by kind. */
  readonly #steps: number[][] = [];
  #reaches: (readonly ReachableState[] | undefined)[] = [];
  #reachKinds = 0;
  #stepCount = 0;

  constructor(
    model: Model<S, I, O>,
    completed: readonly PlacedOperation<I, O>[],
    unknown: readonly PlacedOperation<I, O>[],
    deadlineMs: number,
  ) {
    this.#model = model;
    this.#deadlineMs = deadlineMs;
    this.#returns = this.#slotted(completed);
    this.#open = this.#returns === null ? [] : openAt(this.#returns);
    this.#unknown = unknown.map(({ op, callAt }) => ({
      kind: this.#kindOf(op.input, undefined),
      callAt,
    }));
    const seen = new Set<number>();
    for (const each of this.#unknown) {
      if (!seen.has(each.kind)) this.#unknownKinds.push(each);
      seen.add(each.kind);
    }
  }

  run(): RepeatingVerdict {
    if (this.#returns === null) return 'unknown';
    // The first pass discovers all states, which the later passes need to group operations by
    // resulting state.
    const first = this.#pass(NOTHING);
    if (first !== 'possible') return first;
    const groups = [ANYTHING, ...this.#values.keys()];
    for (const group of groups) {
      const verdict = this.#pass(group);
      if (verdict !== 'possible') return verdict;
    }
    return 'possible';
  }

  /** Counts the unknown operations that lead to `group`. */
  #pass(group: number): RepeatingVerdict {
    const returns = this.#returns ?? [];
    const callsOfGroup = this.#unknown.filter(({ kind }) => this.#leadsTo(kind, group));
    this.#forgetReaches();
    let level = new Map<number, number>([
      [this.#keyOf(0, this.#stateOf(this.#model.initial())), 0],
    ]);
    for (const [at, wanted] of returns.entries()) {
      const supply =
        group === NOTHING
          ? 0
          : callsOfGroup.filter(({ callAt }) => callAt < wanted.returnAt).length;
      const next = this.#level(level, at, wanted, group, supply);
      if (next === null) return 'unknown';
      if (next.size === 0) return { stuckAt: at };
      level = next;
    }
    return 'possible';
  }

  /** Returns null if there are too many configurations or the deadline has passed. */
  #level(
    level: ReadonlyMap<number, number>,
    at: number,
    wanted: Slotted,
    group: number,
    supply: number,
  ): Map<number, number> | null {
    const next = new Map<number, number>();
    const costs = new Map<number, number>();
    const work: number[] = [];
    const reachable = (key: number, cost: number): void => {
      const { bits, state } = this.#parts(key);
      const to = (bits & wanted.bit) === 0 ? costs : next;
      const settled = to === next ? this.#keyOf(bits & ~wanted.bit, state) : key;
      const known = to.get(settled);
      if (known !== undefined && known <= cost) return;
      to.set(settled, cost);
      if (to === costs) work.push(key);
    };
    for (const [key, cost] of level) reachable(key, cost);
    const open = this.#open[at] ?? [];
    for (let key = work.pop(); key !== undefined; key = work.pop()) {
      if (costs.size + next.size > CONFIGURATIONS_MAX || this.#isLate()) return null;
      const cost = costs.get(key) ?? 0;
      const { bits, state } = this.#parts(key);
      const pending = open.filter(({ bit }) => (bits & bit) === 0);
      // Linearizing a possible read-only operation now never rules out an order, so do not branch.
      const free = pending.find(({ kind, observes }) => observes && this.#step(state, kind) >= 0);
      if (free !== undefined) {
        reachable(this.#keyOf(bits | free.bit, state), cost);
        continue;
      }
      const reaches = this.#reachesOf(state, wanted.returnAt, group);
      if (reaches === null) return null;
      for (const { bit, kind } of pending) {
        const immediateState = this.#step(state, kind);
        if (immediateState >= 0) reachable(this.#keyOf(bits | bit, immediateState), cost);
        for (const reach of reaches) {
          const after = this.#step(reach.state, kind);
          if (after < 0 || after === immediateState || cost + reach.cost > supply) continue;
          reachable(this.#keyOf(bits | bit, after), cost + reach.cost);
        }
      }
    }
    return next;
  }

  /** The states that unknown operations alone reach from `state`, each with the fewest operations of `group` needed. */
  #reachesOf(state: number, beforeAt: number, group: number): readonly ReachableState[] | null {
    let kinds = this.#reachKinds;
    while ((this.#unknownKinds[kinds]?.callAt ?? Number.POSITIVE_INFINITY) < beforeAt) kinds += 1;
    if (kinds !== this.#reachKinds) {
      this.#forgetReaches();
      this.#reachKinds = kinds;
    }
    const known = this.#reaches[state];
    if (known !== undefined) return known;
    const costs = new Map<number, number>([[state, 0]]);
    const work = [state];
    for (let from = work.shift(); from !== undefined; from = work.shift()) {
      const cost = costs.get(from) ?? 0;
      for (let index = 0; index < kinds; index += 1) {
        const kind = this.#unknownKinds[index]?.kind ?? 0;
        const to = this.#step(from, kind);
        if (to < 0 || to === from) continue;
        if (this.#values.length > STATES_MAX) return null;
        const total = cost + (group === ANYTHING || group === to ? 1 : 0);
        if ((costs.get(to) ?? Number.POSITIVE_INFINITY) <= total) continue;
        costs.set(to, total);
        work.push(to);
      }
    }
    costs.delete(state);
    const reaches = [...costs].map(([to, cost]) => ({ state: to, cost }));
    this.#reaches[state] = reaches;
    return reaches;
  }

  #forgetReaches(): void {
    this.#reaches = [];
    this.#reachKinds = 0;
  }

  /** True if an operation of this kind leads to the state `group` from some other state. */
  #leadsTo(kind: number, group: number): boolean {
    if (group === ANYTHING) return true;
    return this.#values.some((_, from) => from !== group && this.#step(from, kind) === group);
  }

  #step(state: number, kind: number): number {
    const row = this.#steps[state] as number[];
    const known = row[kind] ?? NOT_TRIED;
    if (known !== NOT_TRIED) return known;
    const { input, output } = this.#samples[kind] as { input: I; output: O | undefined };
    const next = this.#model.step(this.#values[state] as S, input, output);
    const to = next === null ? NO_STATE : this.#stateOf(next.state);
    row[kind] = to;
    return to;
  }

  #stateOf(value: S): number {
    const key = this.#model.key(value);
    let state = this.#states.get(key);
    if (state === undefined) {
      state = this.#values.length;
      this.#states.set(key, state);
      this.#values.push(value);
      this.#steps.push([]);
    }
    return state;
  }

  #kindOf(input: I, output: O | undefined): number {
    const key = JSON.stringify([input, output === undefined ? [] : [output]]);
    let kind = this.#kinds.get(key);
    if (kind === undefined) {
      kind = this.#samples.length;
      this.#kinds.set(key, kind);
      this.#samples.push({ input, output });
    }
    return kind;
  }

  #keyOf(bits: number, state: number): number {
    return state * 2 ** SLOTS_MAX + bits;
  }

  #parts(key: number): { readonly bits: number; readonly state: number } {
    const bits = key % 2 ** SLOTS_MAX;
    return { bits, state: (key - bits) / 2 ** SLOTS_MAX };
  }

  #isLate(): boolean {
    this.#stepCount += 1;
    return this.#stepCount % STEPS_PER_CLOCK_CHECK === 0 && performance.now() > this.#deadlineMs;
  }

  /** The operations by return, each with a bit that is unique while open; null when too many are open. */
  #slotted(completed: readonly PlacedOperation<I, O>[]): readonly Slotted[] | null {
    const free = Array.from({ length: SLOTS_MAX }, (_, slot) => slot);
    const held: { readonly returnAt: number; readonly slot: number }[] = [];
    const slotted: Slotted[] = [];
    for (const { op, callAt, returnAt } of [...completed].sort((a, b) => a.callAt - b.callAt)) {
      for (let at = held.length - 1; at >= 0; at -= 1) {
        const { returnAt: until, slot } = held[at] as { returnAt: number; slot: number };
        if (until > callAt) continue;
        free.push(slot);
        held.splice(at, 1);
      }
      const slot = free.pop();
      if (slot === undefined) return null;
      held.push({ returnAt, slot });
      const kind = this.#kindOf(op.input, op.output);
      const observes = this.#model.observes?.(op.input, op.output) === true;
      slotted.push({ bit: 1 << slot, kind, returnAt, callAt, observes });
    }
    return slotted.sort((a, b) => a.returnAt - b.returnAt);
  }
}

function openAt(returns: readonly Slotted[]): readonly (readonly Slotted[])[] {
  const calls = [...returns].sort((a, b) => a.callAt - b.callAt);
  let called = 0;
  let open: Slotted[] = [];
  return returns.map((wanted) => {
    for (; called < calls.length; called += 1) {
      const next = calls[called] as Slotted;
      if (next.callAt > wanted.returnAt) break;
      open.push(next);
    }
    const now = open;
    open = open.filter((each) => each !== wanted);
    return now;
  });
}
