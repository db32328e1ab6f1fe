/**
 * Checks whether a history is linearizable: whether each operation can take effect at an instant
 * between its call and its return such that a sequential object gives the same answers. Uses Wing
 * and Gong's search with Lowe's memoization (as in Porcupine), per key. A configuration is
 * identified by its open operations only, so the cost depends on how many operations overlap, not
 * on the history's length.
 */
import { DwcpError } from '../../src/util/errors.ts';
import { formatValue } from '../../src/util/input/invalid.ts';
import type { Model } from './models.ts';
import { type Operation, type PlacedOperation, placeOperations } from './operation.ts';
import { checkRegister, type OrderConflict } from './register-zones.ts';
import { RepeatingSearch } from './repeating-search.ts';

/** Limits on the search for a linearization. */
export interface LinearizabilityOptions {
  /** Wall time for the whole history; past it the verdict is `unknown`. */
  readonly maxMs: number;
}

/** The verdict of `checkLinearizability`. */
export interface LinearizabilityResult {
  /** `unknown` means that the search timed out. Do not treat it as a pass. */
  readonly verdict: 'linearizable' | 'violation' | 'unknown';
  readonly witness?: LinearizabilityWitness;
}

/** The point where the search got stuck: no order of earlier operations explains the answer of `operation`. */
export interface LinearizabilityWitness extends OrderConflict {
  readonly key: string;
}

/** A precedes B if and only if `A.returnUs < B.callUs`; operations that touch at one instant overlap. */
export function checkLinearizability<S, I, O>(
  model: Model<S, I, O>,
  ops: readonly Operation<I, O>[],
  options: LinearizabilityOptions,
): LinearizabilityResult {
  const partitions = new Map<string, Operation<I, O>[]>();
  for (const op of ops) {
    validateOperation(op);
    const key = model.partition?.(op.input) ?? '';
    const partition = partitions.get(key);
    if (partition === undefined) partitions.set(key, [op]);
    else partition.push(op);
  }
  const deadlineMs = performance.now() + options.maxMs;
  let open = [...partitions].sort(([, a], [, b]) => a.length - b.length);
  // Keys first get equal shares, so that a hard key hides no violation. Undecided keys then get all time that is left.
  for (const isShared of [true, false]) {
    const undecided: typeof open = [];
    for (const [index, [key, part]] of open.entries()) {
      const nowMs = performance.now();
      if (!isShared && nowMs >= deadlineMs) return { verdict: 'unknown' };
      const untilMs = nowMs + (deadlineMs - nowMs) / (isShared ? open.length - index : 1);
      const result = checkRegister(model, part) ?? new Search(model, part, untilMs).run();
      if (result === 'unknown') undecided.push([key, part]);
      else if (result !== 'linearizable') {
        return { verdict: 'violation', witness: { key, ...result } as LinearizabilityWitness };
      }
    }
    open = undecided;
  }
  return { verdict: open.length > 0 ? 'unknown' : 'linearizable' };
}

export function validateOperation(op: Operation): void {
  const { callUs, returnUs } = op;
  const isEndValid = returnUs === null || (typeof returnUs === 'number' && returnUs >= callUs);
  if (Number.isFinite(callUs) && isEndValid) return;
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    `an operation returns at ${formatValue(returnUs)}, called at ${formatValue(callUs)}`,
    {
      hint: 'callUs is a number, and returnUs a later or equal one, or null for an unknown outcome.',
    },
  );
}

/** A place in the search: the operations ordered so far, and the moves left to try. */
interface Frame<S, I, O> {
  readonly state: S;
  readonly stateKey: string;
  /** Index into `returns` of the first operation that is not linearized yet. */
  readonly first: number;
  /** Linearized operations that return later than `first`, sorted by id. */
  readonly ahead: readonly number[];
  /** Linearized operations of unknown outcome, sorted by id. */
  readonly used: readonly number[];
  /** How many operations of unknown outcome end the current order. */
  readonly trail: number;
  /** The operation that led here. */
  readonly by: PlacedOperation<I, O> | null;
  readonly transitions: readonly Transition<S, I, O>[];
  next: number;
}

interface Transition<S, I, O> {
  readonly op: PlacedOperation<I, O>;
  readonly state: S;
}

const STEPS_PER_CLOCK_CHECK = 256;
const QUICK_STEPS = 20_000;
/** Limits on consecutive operations of unknown outcome, tried before the unlimited search. */
const UNKNOWN_RUN_LIMITS = [1, 2, 3];

class Search<S, I, O> {
  readonly #model: Model<S, I, O>;
  readonly #deadlineMs: number;
  /** Completed operations by return. */
  readonly #returns: readonly PlacedOperation<I, O>[];
  /** Completed operations by call. */
  readonly #calls: readonly PlacedOperation<I, O>[];
  readonly #unknown: readonly PlacedOperation<I, O>[];
  /** For each return, the first call that may still be open there. */
  readonly #openFrom: readonly number[];
  /**
   * The configurations tried so far. Maps each, without its unknown operations, to the sets of
   * unknown operations used.
   */
  readonly #tried = new Map<string, (readonly number[])[]>();

  constructor(model: Model<S, I, O>, ops: readonly Operation<I, O>[], deadlineMs: number) {
    this.#model = model;
    this.#deadlineMs = deadlineMs;
    const all = placeOperations(ops.filter((op) => !hasNoVisibleEffect(model, op)));
    const completed = all.filter(({ op }) => op.returnUs !== null);
    this.#returns = [...completed].sort((a, b) => a.returnAt - b.returnAt);
    this.#calls = [...completed].sort((a, b) => a.callAt - b.callAt);
    this.#unknown = all
      .filter(({ op }) => op.returnUs === null)
      .sort((a, b) => a.callAt - b.callAt);
    this.#openFrom = this.#firstOpenCalls();
  }

  run(): 'linearizable' | 'unknown' | OrderConflict {
    // If an order exists, the search usually finds it at once. If none exists, it can take
    // exponential time.
    const quick = this.#search(QUICK_STEPS);
    if (quick === 'unknown' && this.#hasShortTrails()) return 'linearizable';
    if (quick !== 'unknown') return quick;
    const proof = this.#searchRepeating();
    if (proof !== null) return proof;
    this.#tried.clear();
    return this.#search(Number.POSITIVE_INFINITY);
  }

  /**
   * Looks for an order with few consecutive operations of unknown outcome, which is the common
   * case. A false result proves nothing.
   */
  #hasShortTrails(): boolean {
    if (this.#unknown.length === 0) return false;
    return UNKNOWN_RUN_LIMITS.some((trailMax) => {
      this.#tried.clear();
      return this.#search(QUICK_STEPS, trailMax) === 'linearizable';
    });
  }

  /**
   * Tries to prove a violation with `RepeatingSearch`, which is faster only if some outcomes are
   * unknown.
   */
  #searchRepeating(): OrderConflict | null {
    if (this.#unknown.length === 0) return null;
    const now = performance.now();
    const deadlineMs = now + (this.#deadlineMs - now) / 2;
    const verdict = new RepeatingSearch(
      ...([this.#model, this.#returns, this.#unknown, deadlineMs] as const),
    ).run();
    return typeof verdict === 'string' ? null : this.#stuck(verdict.stuckAt, []);
  }

  #search(
    stepsMax: number,
    trailMax: number = Number.POSITIVE_INFINITY,
  ): 'linearizable' | 'unknown' | OrderConflict {
    const state = this.#model.initial();
    const root = {
      state,
      stateKey: this.#model.key(state),
      first: 0,
      ahead: [],
      used: [],
      trail: 0,
    };
    const stack: Frame<S, I, O>[] = [
      { ...root, by: null, transitions: this.#transitions(root), next: 0 },
    ];
    let deepest = 0;
    let longest: PlacedOperation<I, O>[] = [];
    for (let steps = 1; ; steps += 1) {
      const frame = stack.at(-1);
      if (frame === undefined) return this.#stuck(deepest, longest);
      if (frame.first === this.#returns.length) return 'linearizable';
      if (frame.first > deepest) {
        deepest = frame.first;
        longest = [];
      }
      if (frame.first === deepest && longest.length < stack.length - 1 && longest.length < 64) {
        longest = stack.slice(-64).flatMap(({ by }) => (by === null ? [] : [by]));
      }
      if (steps > stepsMax) return 'unknown';
      if (steps % STEPS_PER_CLOCK_CHECK === 0 && performance.now() > this.#deadlineMs) {
        return 'unknown';
      }
      const transition = frame.transitions[frame.next];
      frame.next += 1;
      if (transition === undefined) {
        stack.pop();
        continue;
      }
      if (this.#wasNoHelp(stack.at(-2), frame, transition)) continue;
      const child = this.#after(frame, transition);
      if (child !== null && child.trail <= trailMax) stack.push(child);
    }
  }

  /**
   * True if the previous step was an operation of unknown outcome, and `transition` reaches the same
   * state without it.
   */
  #wasNoHelp(
    before: Frame<S, I, O> | undefined,
    { by }: Frame<S, I, O>,
    { op, state }: Transition<S, I, O>,
  ): boolean {
    if (before === undefined || by?.returnAt !== Number.POSITIVE_INFINITY) return false;
    const output = op.returnAt === Number.POSITIVE_INFINITY ? undefined : op.op.output;
    const without = this.#model.step(before.state, op.op.input, output);
    return without !== null && this.#model.key(without.state) === this.#model.key(state);
  }

  /** Null when something at least as good was tried before. */
  #after(frame: Frame<S, I, O>, { op, state }: Transition<S, I, O>): Frame<S, I, O> | null {
    const stateKey = this.#model.key(state);
    let { first, ahead, used, trail } = frame;
    if (op.returnAt === Number.POSITIVE_INFINITY) {
      used = insertSorted(used, op.id);
      trail += 1;
    } else {
      trail = 0;
      ahead = insertSorted(ahead, op.id);
      for (let next = this.#returns[first]; next !== undefined; next = this.#returns[first]) {
        const { id } = next;
        if (!ahead.includes(id)) break;
        ahead = ahead.filter((other) => other !== id);
        first += 1;
      }
    }
    const key = `${first} ${ahead.join(',')} ${stateKey}`;
    const tried = this.#tried.get(key);
    // Prune: an earlier visit that used a subset of these unknown operations covered all options
    // from here.
    if (tried?.some((spent) => isSubset(spent, used)) === true) return null;
    if (tried === undefined) this.#tried.set(key, [used]);
    else tried.push(used);
    const place = { state, stateKey, first, ahead, used, trail };
    return { ...place, by: op, transitions: this.#transitions(place), next: 0 };
  }

  /** The possible next moves, likeliest first: any operation called before the first pending return. */
  #transitions(at: Omit<Frame<S, I, O>, 'by' | 'transitions' | 'next'>): Transition<S, I, O>[] {
    const wanted = this.#returns[at.first];
    if (wanted === undefined) return [];
    const model = this.#model;
    const immediate: Transition<S, I, O>[] = [];
    const helpful: Transition<S, I, O>[] = [];
    const others: Transition<S, I, O>[] = [];
    const sort = (transition: Transition<S, I, O>): void => {
      const helps = model.step(transition.state, wanted.op.input, wanted.op.output) !== null;
      (helps ? helpful : others).push(transition);
    };
    for (let index = this.#openFrom[at.first] ?? 0; index < this.#calls.length; index += 1) {
      const op = this.#calls[index] as PlacedOperation<I, O>;
      if (op.callAt > wanted.returnAt) break;
      if (op.returnAt < wanted.returnAt || at.ahead.includes(op.id)) continue;
      const next = model.step(at.state, op.op.input, op.op.output);
      if (next === null) continue;
      const transition = { op, state: next.state };
      // Linearizing a possible read-only operation now never rules out an order, so do not branch.
      if (model.observes?.(op.op.input, op.op.output) === true) return [transition];
      if (op === wanted) immediate.push(transition);
      else sort(transition);
    }
    for (const transition of this.#unknownTransitions(at, wanted)) sort(transition);
    return [...immediate, ...helpful, ...others];
  }

  #unknownTransitions(
    at: Omit<Frame<S, I, O>, 'by' | 'transitions' | 'next'>,
    wanted: PlacedOperation<I, O>,
  ): readonly Transition<S, I, O>[] {
    const model = this.#model;
    const transitions: (Transition<S, I, O> & { readonly stateKey: string })[] = [];
    const duplicates = new Set<string>();
    for (const op of this.#unknown) {
      if (op.callAt > wanted.returnAt) break;
      // Of equal operations try only the earliest, since it fits wherever the later ones do.
      if (at.used.includes(op.id) || duplicates.has(op.inputKey)) continue;
      duplicates.add(op.inputKey);
      const next = model.step(at.state, op.op.input, undefined);
      if (next === null) continue;
      const stateKey = model.key(next.state);
      if (stateKey !== at.stateKey) transitions.push({ op, state: next.state, stateKey });
    }
    // If two operations reach the same state, use the narrower one and save the one that covers it
    // for later.
    const { covers } = model;
    if (covers === undefined) return transitions;
    return transitions.filter(
      (transition) =>
        !transitions.some(
          (other) =>
            other.stateKey === transition.stateKey &&
            covers(transition.op.op.input, other.op.op.input),
        ),
    );
  }

  #firstOpenCalls(): number[] {
    const openFrom: number[] = [];
    let from = 0;
    for (const wanted of this.#returns) {
      // Skip operations that returned before this one: they are already linearized.
      while ((this.#calls[from]?.returnAt ?? Number.POSITIVE_INFINITY) < wanted.returnAt) from += 1;
      openFrom.push(from);
    }
    return openFrom;
  }

  #stuck(deepest: number, longest: readonly PlacedOperation<I, O>[]): OrderConflict {
    const wanted = this.#returns[deepest] as PlacedOperation<I, O>;
    return { operation: wanted.op, longestOrder: longest.map(({ op }) => op) };
  }
}

/** True for an operation with an unknown outcome and no visible effect. */
function hasNoVisibleEffect<S, I, O>(
  model: Model<S, I, O>,
  { returnUs, input }: Operation<I, O>,
): boolean {
  return returnUs === null && model.observes?.(input, undefined) === true;
}

function insertSorted(sorted: readonly number[], id: number): readonly number[] {
  const at = sorted.findIndex((other) => other > id);
  return at < 0 ? [...sorted, id] : [...sorted.slice(0, at), id, ...sorted.slice(at)];
}

function isSubset(small: readonly number[], large: readonly number[]): boolean {
  if (small.length > large.length) return false;
  let at = 0;
  for (const id of small) {
    while (at < large.length && (large[at] as number) < id) at += 1;
    if (large[at] !== id) return false;
    at += 1;
  }
  return true;
}
