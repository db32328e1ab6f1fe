/**
 * Detects a lasting change in a link's rate, as opposed to noise: several consecutive samples lie
 * far outside the range of the earlier ones.
 */

/** How many consecutive outliers count as a lasting change. */
const OUTLIER_RUN_LENGTH = 3;
const OUTLIER_FACTOR = 1.5;
/**
 * Bounds on the number of earlier samples to compare with: two to five minutes, at one sample per
 * five seconds.
 */
const BASELINE_SAMPLES_MIN = 24;
const SAMPLES_MAX = 60;

export class DriftDetector {
  #samples: readonly number[] = [];

  /**
   * Adds a sample of the link's rate. If it confirms a lasting change, returns the samples since
   * that change; otherwise null.
   */
  add(value: number): readonly number[] | null {
    this.#samples = [...this.#samples.slice(1 - SAMPLES_MAX), value];
    const [baseline, latestRun] = [
      this.#samples.slice(0, -OUTLIER_RUN_LENGTH),
      this.#samples.slice(-OUTLIER_RUN_LENGTH),
    ];
    if (
      baseline.length < BASELINE_SAMPLES_MIN ||
      !(isFarBelow(latestRun, baseline) || isFarBelow(baseline, latestRun))
    )
      return null;
    this.#samples = latestRun;
    return latestRun;
  }
}

function isFarBelow(low: readonly number[], high: readonly number[]): boolean {
  return Math.max(...low) * OUTLIER_FACTOR < Math.min(...high);
}
