/** Divides the time of one migration into its parts, in the same way for dwcp and for QEMU. */
import { readFileSync } from 'node:fs';

/** The first three add up to the time until the VM runs at its destination. */
export interface Timeline {
  readonly beforeFirstPageMs: number;
  readonly copyMs: number;
  /** As the migrating program reports it. The guest's observer measures the downtime. */
  readonly pauseMs: number;
  readonly afterwardsMs: number;
}

/** More than control messages send in the time that this takes. */
const PAGES_BYTES_MIN = 64 * 1024;
const POLL_INTERVAL_MS = 5;

/** Sees the first pages leave, in the counters of this network namespace. */
export class FirstPageWatch {
  readonly #startedAtMs = performance.now();
  #timer: NodeJS.Timeout | undefined;
  #seenAtMs: number | null = null;

  /** To call when the copy is ordered. Earlier traffic, such as a probe of the link, does not count. */
  expect(): void {
    if (this.#timer !== undefined) return;
    const enoughBytes = sentBytes() + PAGES_BYTES_MIN;
    this.#timer = setInterval(() => {
      if (sentBytes() < enoughBytes) return;
      this.#seenAtMs = performance.now();
      this.close();
    }, POLL_INTERVAL_MS);
  }

  timeline(runningMs: number, pauseMs: number, wholeMs: number): Timeline {
    const liveMs = Math.max(0, runningMs - pauseMs);
    const beforeFirstPageMs = Math.min(liveMs, (this.#seenAtMs ?? Infinity) - this.#startedAtMs);
    return {
      beforeFirstPageMs,
      copyMs: liveMs - beforeFirstPageMs,
      pauseMs: runningMs - liveMs,
      afterwardsMs: wholeMs - runningMs,
    };
  }

  close(): void {
    clearInterval(this.#timer);
  }
}

export function sentBytes(): number {
  const devices = readFileSync('/proc/self/net/dev', 'utf8').trim().split('\n').slice(2);
  return devices.reduce((sum, line) => sum + Number(line.trim().split(/[:\s]+/)[9]), 0);
}
