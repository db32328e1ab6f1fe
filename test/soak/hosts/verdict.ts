/** What the soak of stock hosts is judged by, and what has failed so far. */

const CRITERIA = [
  'no second copy',
  'no lost write',
  'no corrupt memory',
  'no VM left off',
  'no healthy host reset',
  'no restart without a cause',
  'no failed operation',
  'no growth',
] as const;
export type Criterion = (typeof CRITERIA)[number];
/** After one of these, the state of the cluster is the evidence, and so the soak stops. */
const FATAL = CRITERIA.slice(0, 4);

const FAILURES_SHOWN_MAX = 10;

export class Verdict {
  readonly #failures = new Map<Criterion, Set<string>>();
  readonly #unjudged = new Map<Criterion, string>();
  readonly #onFailure: (line: string) => void;

  constructor(onFailure: (line: string) => void = () => {}) {
    this.#onFailure = onFailure;
  }

  get failed(): readonly Criterion[] {
    return CRITERIA.filter((criterion) => this.#failures.has(criterion));
  }

  get isFatal(): boolean {
    return FATAL.some((criterion) => this.#failures.has(criterion));
  }

  fail(criterion: Criterion, why: string): void {
    const failures = this.#failures.get(criterion) ?? new Set();
    if (failures.has(why) || failures.size >= FAILURES_SHOWN_MAX) return;
    this.#failures.set(criterion, failures.add(why));
    this.#onFailure(`FAILED ${criterion}: ${why}`);
  }

  leaveUnjudged(criterion: Criterion, why: string): void {
    this.#unjudged.set(criterion, why);
  }

  lines(): readonly string[] {
    return CRITERIA.flatMap((criterion) => {
      const [failures, unjudged] = [this.#failures.get(criterion), this.#unjudged.get(criterion)];
      if (failures) return [`FAILED      ${criterion}`, ...[...failures].map((why) => `  ${why}`)];
      return unjudged ? `not judged  ${criterion}: ${unjudged}` : `ok          ${criterion}`;
    });
  }
}
