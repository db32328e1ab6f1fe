/**
 * Checks that the deciding side of a link respects the rate limits on mode changes, even if the
 * network path flaps.
 */
import type { ModeChangeLimits } from '../../src/protocols/link/mode-governor.ts';
import type { Finding } from '../world/violation.ts';

const MINUTE_US = 60_000_000;

export class ModeChanges {
  readonly #limits: ModeChangeLimits;
  /** The times of each link's changes in the last minute, by the clock of the host that decided. */
  readonly #links = new Map<string, readonly number[]>();
  #finding: Finding | null = null;

  constructor(limits: ModeChangeLimits) {
    this.#limits = limits;
  }

  /** Records an automatic mode change on the side that decided it. */
  changed(host: string, peer: string, nowUs: number): void {
    const link = `${host} to ${peer}`;
    const earlier = this.#links.get(link) ?? [];
    const before = earlier.at(-1);
    const recent = [...earlier.filter((at) => nowUs - at < MINUTE_US), nowUs];
    this.#links.set(link, recent);
    const { minStayMs, maxPerMinute } = this.#limits;
    if (before !== undefined && nowUs - before < minStayMs * 1000) {
      this.#recordFinding(`${link} changed its mode after ${nowUs - before} us`);
    }
    if (recent.length > maxPerMinute) {
      this.#recordFinding(`${link} changed its mode ${recent.length} times in a minute`);
    }
  }

  /** Forgets a host's earlier changes, as its restarted agent does. */
  restarted(host: string): void {
    for (const link of this.#links.keys()) {
      if (link.startsWith(`${host} to `)) this.#links.delete(link);
    }
  }

  check(): Finding | null {
    return this.#finding;
  }

  #recordFinding(message: string): void {
    this.#finding ??= { message };
  }
}
