/**
 * The schedule of one SWIM probe: three direct pings, since any may be lost, then three indirect
 * ones through helpers. `share` is the step's time as a fraction of the probe interval, which grows
 * with this host's own Lifeguard health score.
 */
import type { RandomStream } from '../../ports/random.ts';

export const PROBE_STEPS: readonly {
  readonly share: number;
  readonly sentBy: 'self' | 'helpers';
}[] = [
  { share: 0, sentBy: 'self' },
  { share: 0.12, sentBy: 'self' },
  { share: 0.24, sentBy: 'self' },
  { share: 0.4, sentBy: 'helpers' },
  { share: 0.55, sentBy: 'helpers' },
  { share: 0.7, sentBy: 'helpers' },
];

export interface Probe {
  readonly target: string;
  readonly sequence: number;
  readonly startedUs: number;
  readonly intervalUs: number;
  /** The peers asked to ping the probed host for us. Null until the direct pings have failed. */
  helpers: readonly string[] | null;
  /** The next step in {@link PROBE_STEPS}. */
  nextStepIndex: number;
  isAnswered: boolean;
  /**
   * A peer acknowledged our request for an indirect ping, which shows that our own network works.
   */
  hasHelperAcked: boolean;
}

/**
 * Picks probe targets round-robin, in a new random order each round, so probes do not synchronize.
 */
export class ProbeTargetPicker {
  readonly #random: RandomStream;
  #hosts: readonly string[] = [];
  #remainingHosts: string[] = [];
  readonly #prioritizedHosts = new Set<string>();

  constructor(random: RandomStream) {
    this.#random = random;
  }

  setHosts(hosts: readonly string[]): void {
    this.#hosts = hosts;
    const isTarget = (host: string): boolean => hosts.includes(host);
    this.#remainingHosts = this.#remainingHosts.filter(isTarget);
    for (const host of this.#prioritizedHosts)
      if (!isTarget(host)) this.#prioritizedHosts.delete(host);
  }

  /** Probes `host` next, ahead of its turn. Ignored if it is not one of our probe targets. */
  prioritize(host: string): void {
    if (this.#hosts.includes(host)) this.#prioritizedHosts.add(host);
  }

  next(): string | null {
    for (const host of this.#prioritizedHosts) {
      this.#prioritizedHosts.delete(host);
      return host;
    }
    if (this.#remainingHosts.length === 0) this.#remainingHosts = [...this.#hosts];
    if (this.#remainingHosts.length === 0) return null;
    const [next] = this.#remainingHosts.splice(this.#random.below(this.#remainingHosts.length), 1);
    return next ?? null;
  }
}
