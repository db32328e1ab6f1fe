/** Brings this host's copy of the log up to date, with one barrier at a time for all who wait. */
import type { ProtocolDependencies } from '../../protocols.ts';

type Dependencies = Pick<ProtocolDependencies, 'self' | 'ownership'>;

const BARRIER_TIMEOUT_MS = 3_000;

export class LogBarriers {
  readonly #dependencies: Dependencies;
  readonly #onApplied: () => void;
  #lastProposedBarrier = 0;
  #lastAppliedBarrier = 0;
  #isProposing = false;

  constructor(dependencies: Dependencies, onApplied: () => void) {
    this.#dependencies = dependencies;
    this.#onApplied = onApplied;
  }

  /** The number of the first barrier that is certain to follow everything committed until now. */
  get next(): number {
    return this.#lastProposedBarrier + 1;
  }

  /** Whether this barrier or a later one has been applied. */
  hasPassed(barrier: number): boolean {
    return barrier <= this.#lastAppliedBarrier;
  }

  /** Does nothing while a barrier is open. One that fails is not repeated, so call it again. */
  propose(): void {
    const { self, ownership } = this.#dependencies;
    if (this.#isProposing) return;
    this.#isProposing = true;
    this.#lastProposedBarrier += 1;
    ownership.propose([{ type: 'barrier', host: self }], BARRIER_TIMEOUT_MS, (outcome) => {
      this.#isProposing = false;
      // A barrier that the log refuses, as it does until every initial voter has started, was applied too.
      if (!outcome.ok) return;
      this.#lastAppliedBarrier = this.#lastProposedBarrier;
      this.#onApplied();
    });
  }
}
