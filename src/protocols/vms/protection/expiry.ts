/**
 * Sees the leases of other hosts expire. A renewal was sent before this host applied it, so counting
 * from then on this host's own clock never ends too early, and no two clocks need to agree.
 */

import type { HostLease } from '../../ownership/host-leases.ts';
import type { HostKnowledge } from '../procedure.ts';
import { QuorumClock } from '../quorum-clock.ts';

/** Allows for clocks that run at different rates. chrony slews one by up to a twelfth. */
const DRIFT_FACTOR = 1.1;
/** A healthy host renews several times in this part of its lease's expiry. */
const OVERDUE_FRACTION = 0.2;

type ExpiryKnowledge = Pick<HostKnowledge, 'self' | 'log' | 'group'>;

export class LeaseExpiry {
  readonly #knowledge: ExpiryKnowledge;
  readonly #clock: QuorumClock;
  #startUsByRenewal: ReadonlyMap<number, number> = new Map();

  constructor(knowledge: ExpiryKnowledge) {
    this.#knowledge = knowledge;
    this.#clock = new QuorumClock(knowledge);
  }

  poll(nowUs: number): void {
    this.#clock.advance(nowUs);
    this.#startUsByRenewal = new Map(
      this.#leasesOfOthers().map((lease) => [
        lease.renewal,
        this.#clock.allowForOutage(this.#startUs(lease), waitUsFor(lease)),
      ]),
    );
  }

  /** The VMs whose lease has been expired for `sinceUs`. */
  expiredVms(sinceUs: number): readonly string[] {
    const { hostLeases } = this.#knowledge.log();
    return this.#leasesOfOthers()
      .filter((lease) => this.#remainingUs(lease) <= -sinceUs)
      .flatMap((lease) => hostLeases.vmsCoveredBy(lease));
  }

  /** The renewal whose expiry proves that the VM has stopped, or null. */
  expiredRenewalOf(vm: string): number | null {
    const lease = this.#knowledge.log().hostLeases.covering(vm);
    return lease !== null && this.#remainingUs(lease) <= 0 ? lease.renewal : null;
  }

  /** The time until the VM's lease expires. Null unless its renewal is overdue. */
  countdownUs(vm: string): number | null {
    const lease = this.#knowledge.log().hostLeases.covering(vm);
    if (lease === null || this.#elapsedUs(lease) < lease.expiryMs * 1000 * OVERDUE_FRACTION)
      return null;
    return Math.max(0, this.#remainingUs(lease));
  }

  #leasesOfOthers(): readonly HostLease[] {
    const { self, log } = this.#knowledge;
    return [...log().hostLeases.byHost].flatMap(([host, lease]) => (host === self ? [] : lease));
  }

  #startUs({ renewal }: HostLease): number {
    return this.#startUsByRenewal.get(renewal) ?? this.#clock.nowUs;
  }

  #elapsedUs(lease: HostLease): number {
    return this.#clock.elapsedSince(this.#startUs(lease));
  }

  #remainingUs(lease: HostLease): number {
    return waitUsFor(lease) - this.#elapsedUs(lease);
  }
}

function waitUsFor({ expiryMs }: HostLease): number {
  return expiryMs * 1000 * DRIFT_FACTOR;
}
