/**
 * One round of asking: a neighbour itself, three times since any message may be lost, then others who know it. Its
 * steps are shares of the interval, which grows for a host that is not well itself.
 */
import type { RandomStream } from '../../ports/random.ts';

export const PROBE_STEPS: readonly { readonly share: number; readonly by: 'self' | 'helpers' }[] = [
  { share: 0, by: 'self' },
  { share: 0.12, by: 'self' },
  { share: 0.24, by: 'self' },
  { share: 0.4, by: 'helpers' },
  { share: 0.55, by: 'helpers' },
  { share: 0.7, by: 'helpers' },
];

export interface Probe {
  readonly target: string;
  readonly sequence: number;
  readonly startedUs: number;
  readonly intervalUs: number;
  /** Null until the target has failed to answer: most probes need no helper. */
  helpers: readonly string[] | null;
  /** The next step in {@link PROBE_STEPS}. */
  step: number;
  isAnswered: boolean;
  /** A helper has heard this host. */
  isHeard: boolean;
}

/** Takes turns, in an order that chance changes with every round, so that nobody is always asked at the same time. */
export class Turns {
  readonly #random: RandomStream;
  #hosts: readonly string[] = [];
  #left: string[] = [];
  readonly #urgent = new Set<string>();

  constructor(random: RandomStream) {
    this.#random = random;
  }

  hostsAre(hosts: readonly string[]): void {
    this.#hosts = hosts;
    const isHere = (host: string): boolean => hosts.includes(host);
    this.#left = this.#left.filter(isHere);
    for (const host of this.#urgent) if (!isHere(host)) this.#urgent.delete(host);
  }

  /** Before all others. Ignored for a host that this one does not probe. */
  hurry(host: string): void {
    if (this.#hosts.includes(host)) this.#urgent.add(host);
  }

  next(): string | null {
    for (const host of this.#urgent) {
      this.#urgent.delete(host);
      return host;
    }
    if (this.#left.length === 0) this.#left = [...this.#hosts];
    if (this.#left.length === 0) return null;
    const [next] = this.#left.splice(this.#random.below(this.#left.length), 1);
    return next ?? null;
  }
}
