/** Reports refused tells as `fault` events, at a bounded rate. */
import { type Refusal, refusalError } from '../../../protocols/messaging/refusal.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { Scheduler } from './scheduler.ts';

const RATE_LIMIT_PERIOD_US = 1_000_000;
const REPORTS_PER_PERIOD_MAX = 16;

/** Within a period, each combination of host, actor and code is reported only once. */
export class RefusedTellReporter {
  readonly #scheduler: Scheduler;
  readonly #emit: (error: DwcpError) => void;
  readonly #reportedKeys = new Set<string>();

  constructor(scheduler: Scheduler, emit: (error: DwcpError) => void) {
    this.#scheduler = scheduler;
    this.#emit = emit;
  }

  report(actor: string, host: string, refusal: Refusal): void {
    const key = `${host} ${refusal.code} ${actor}`;
    if (this.#reportedKeys.has(key) || this.#reportedKeys.size >= REPORTS_PER_PERIOD_MAX) return;
    if (this.#reportedKeys.size === 0) {
      this.#scheduler.setTimer('faults', RATE_LIMIT_PERIOD_US, () => this.#reportedKeys.clear());
    }
    this.#reportedKeys.add(key);
    // A subscriber is the embedder's code, which must not run inside `tell` or inside a link.
    this.#scheduler.defer(() => this.#emit(refusalError(actor, host, refusal)));
  }
}
