/** Tells a link that has changed from a link that wavers: several samples in a row lie far outside all that came before. */

/** One outlier, or two, is no drift. */
const RUN = 3;
const FACTOR = 1.5;
/** From two minutes of samples to five. */
const SAMPLES_MIN = 24;
const SAMPLES_MAX = 60;

export class Drift {
  #samples: readonly number[] = [];

  /** The samples since the change, once `value` proves a change; null otherwise. */
  add(value: number): readonly number[] | null {
    this.#samples = [...this.#samples.slice(1 - SAMPLES_MAX), value];
    const [before, run] = [this.#samples.slice(0, -RUN), this.#samples.slice(-RUN)];
    if (before.length < SAMPLES_MIN || !(isFarBelow(run, before) || isFarBelow(before, run)))
      return null;
    this.#samples = run;
    return run;
  }
}

function isFarBelow(low: readonly number[], high: readonly number[]): boolean {
  return Math.max(...low) * FACTOR < Math.min(...high);
}
