/** However a way flaps, the side that leads a link changes its mode no more often than its rules allow. */
import type { ModeLimits } from '../../src/protocols/link/mode-governor.ts';
import type { Finding } from '../world/violation.ts';

const MINUTE_US = 60_000_000;

export class ModeChanges {
  readonly #limits: ModeLimits;
  /** The times of each link's changes in the last minute, by the clock of the host that decided. */
  readonly #links = new Map<string, readonly number[]>();
  #finding: Finding | null = null;

  constructor(limits: ModeLimits) {
    this.#limits = limits;
  }

  /** A change that nobody forced, on the side that decided. */
  changed(host: string, peer: string, nowUs: number): void {
    const link = `${host} to ${peer}`;
    const earlier = this.#links.get(link) ?? [];
    const before = earlier.at(-1);
    const recent = [...earlier.filter((at) => nowUs - at < MINUTE_US), nowUs];
    this.#links.set(link, recent);
    const { minStayMs, maxPerMinute } = this.#limits;
    if (before !== undefined && nowUs - before < minStayMs * 1000) {
      this.#found(`${link} changed its mode after ${nowUs - before} us`);
    }
    if (recent.length > maxPerMinute) {
      this.#found(`${link} changed its mode ${recent.length} times in a minute`);
    }
  }

  /** An agent that starts anew knows nothing of the changes before. */
  restarted(host: string): void {
    for (const link of this.#links.keys()) {
      if (link.startsWith(`${host} to `)) this.#links.delete(link);
    }
  }

  look(): Finding | null {
    return this.#finding;
  }

  #found(message: string): void {
    this.#finding ??= { message };
  }
}
