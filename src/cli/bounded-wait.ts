/** Lets a command wait for obstacles that go away by themselves, and says what it waits for. */

import { setTimeout as delay } from 'node:timers/promises';
import { TRANSIENT_ERROR_CODES } from '../protocols/placement/plans/plan-run.ts';
import { DwcpError } from '../util/errors.ts';
import { formatDuration } from '../util/units.ts';
import { printNote } from './output.ts';

const FIRST_PAUSE_MS = 500;
const PAUSE_MS_MAX = 5_000;
const REMINDER_INTERVAL_MS = 30_000;

export class BoundedWait {
  readonly #limitMs: number;
  #startedMs = performance.now();
  #pauseMs = FIRST_PAUSE_MS;
  #lastReport = { text: '', atMs: 0 };

  constructor(limitMs: number) {
    this.#limitMs = limitMs;
  }

  /** The limit counts from the last progress, because a migration may take longer than it. */
  noteProgress(): void {
    this.#startedMs = performance.now();
    this.#pauseMs = FIRST_PAUSE_MS;
  }

  /** Pauses before another attempt. Resolves with false if there is no obstacle, or no time left. */
  async pause(obstacles: readonly string[]): Promise<boolean> {
    if (obstacles.length === 0 || this.#limitMs === 0) return false;
    const nowMs = performance.now();
    const leftMs = this.#startedMs + this.#limitMs - nowMs;
    if (leftMs <= 0) {
      const limit = formatDuration(this.#limitMs);
      printNote(`gave up after ${limit}; to wait longer, add for example --wait 2h`);
      return false;
    }
    const text = obstacles.join('; ');
    if (text !== this.#lastReport.text || nowMs - this.#lastReport.atMs >= REMINDER_INTERVAL_MS) {
      printNote(`waiting up to ${formatDuration(leftMs)}: ${text}`);
      this.#lastReport = { text, atMs: nowMs };
    }
    await delay(Math.min(this.#pauseMs, leftMs));
    this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MS_MAX);
    return true;
  }

  /** Repeats `attempt` while an agent or the quorum is unreachable. It must be safe to repeat. */
  async retry<T>(attempt: () => Promise<T>): Promise<T> {
    for (;;) {
      try {
        return await attempt();
      } catch (error) {
        const isTemporary = error instanceof DwcpError && TRANSIENT_ERROR_CODES.has(error.code);
        if (!isTemporary || !(await this.pause([error.message]))) throw error;
      }
    }
  }
}
