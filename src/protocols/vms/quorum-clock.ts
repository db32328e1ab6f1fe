/**
 * The time by which one host judges another's silence. It stands still without a quorum, because
 * then the fault may be this host's, and the other could not have reached the log anyway.
 */

import type { HostKnowledge } from './procedure.ts';

/** More than a few elections. After such an outage the other hosts may still be coming back. */
const LONG_OUTAGE_US = 10_000_000;

export class QuorumClock {
  readonly #group: HostKnowledge['group'];
  #hasQuorum = false;
  #lastStepUs: number | null = null;
  #outageUs = 0;
  #nowUs = 0;
  #lastLongOutageUs = 0;

  constructor({ group }: Pick<HostKnowledge, 'group'>) {
    this.#group = group;
  }

  /** As of the last `advance`. A host whose state differs from the quorum's is not part of it. */
  get hasQuorum(): boolean {
    return this.#hasQuorum;
  }

  /** Only for use with `elapsedSince`. */
  get nowUs(): number {
    return this.#nowUs;
  }

  advance(hostNowUs: number): void {
    const { leader, cluster } = this.#group();
    const stepUs = hostNowUs - (this.#lastStepUs ?? hostNowUs);
    const hadQuorum = this.#hasQuorum;
    this.#hasQuorum = leader !== null && !cluster.isOutvoted;
    this.#lastStepUs = hostNowUs;
    if (hadQuorum && this.#hasQuorum) {
      this.#nowUs += stepUs;
      this.#outageUs = 0;
      return;
    }
    this.#outageUs += stepUs;
    if (this.#outageUs > LONG_OUTAGE_US) this.#lastLongOutageUs = this.#nowUs;
  }

  /** Begins again at zero after a long outage. */
  elapsedSince(startUs: number): number {
    return this.#nowUs - Math.max(startUs, this.#lastLongOutageUs);
  }
}
