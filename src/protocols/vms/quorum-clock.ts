/**
 * The time by which one host judges another's silence. It stands still without a quorum, because
 * then the fault may be this host's, and the other could not have reached the log anyway. It also
 * stops while failover is suspended.
 */

import type { HostKnowledge } from './procedure.ts';

export class QuorumClock {
  readonly #knowledge: Pick<HostKnowledge, 'group' | 'log'>;
  #isRunning = false;
  #lastStepUs: number | null = null;
  #outageUs = 0;
  #nowUs = 0;

  constructor(knowledge: Pick<HostKnowledge, 'group' | 'log'>) {
    this.#knowledge = knowledge;
  }

  /** As of the last `advance`. A host whose state differs from the quorum's is not part of it. */
  get isRunning(): boolean {
    return this.#isRunning;
  }

  /** Only for use with `elapsedSince` and `allowForOutage`. */
  get nowUs(): number {
    return this.#nowUs;
  }

  advance(hostNowUs: number): void {
    const { leader, cluster } = this.#knowledge.group();
    const isSuspended = this.#knowledge.log().suspension.isActive;
    const stepUs = hostNowUs - (this.#lastStepUs ?? hostNowUs);
    const wasRunning = this.#isRunning;
    this.#isRunning = leader !== null && !cluster.isOutvoted && !isSuspended;
    this.#lastStepUs = hostNowUs;
    if (wasRunning && this.#isRunning) {
      this.#nowUs += stepUs;
      this.#outageUs = 0;
      return;
    }
    this.#outageUs += stepUs;
  }

  elapsedSince(startUs: number): number {
    return this.#nowUs - startUs;
  }

  /**
   * The new start of a wait, after each `advance`. Hosts need time to come back from an outage, so
   * the wait lasts at least as long again as the outage did, up to its whole length.
   */
  allowForOutage(startUs: number, waitUs: number): number {
    if (this.#outageUs === 0) return startUs;
    return Math.max(startUs, this.#nowUs - Math.max(0, waitUs - this.#outageUs));
  }
}
