/** Measures how long and how much a VM was throttled, for the receipt. */
import { RESPONSIVE_PERCENT_MAX } from './throttle.ts';

export interface ThrottleTotals {
  readonly throttledMs: number;
  readonly throttledPercent: number;
}

export class ThrottleMeter {
  /** How long the guest was too slow to answer, up to the last `set`. */
  unresponsiveUs = 0;
  #percent = 0;
  #sinceUs = 0;
  #throttledUs = 0;
  #lostUs = 0;

  set(percent: number, nowUs: number): void {
    const elapsedUs = this.#percent === 0 ? 0 : nowUs - this.#sinceUs;
    this.#throttledUs += elapsedUs;
    if (this.#percent > RESPONSIVE_PERCENT_MAX) this.unresponsiveUs += elapsedUs;
    this.#lostUs += (elapsedUs * this.#percent) / 100;
    this.#percent = percent;
    this.#sinceUs = nowUs;
  }

  /** Leaves out a throttle that is still in force. */
  get totals(): ThrottleTotals {
    const throttledPercent = Math.round((100 * this.#lostUs) / Math.max(1, this.#throttledUs));
    return { throttledMs: this.#throttledUs / 1000, throttledPercent };
  }
}

/** One line, or none for a VM that was not throttled. */
export function describeThrottle({
  throttledMs,
  throttledPercent,
}: ThrottleTotals): readonly string[] {
  if (throttledMs === 0) return [];
  return [
    `the VM was throttled for ${(throttledMs / 1000).toFixed(1)} s, by ${throttledPercent} % on average`,
  ];
}
