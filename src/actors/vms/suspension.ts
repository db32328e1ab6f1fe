/** What one host does to suspend failover: on an operator's order, and as its own agent stops. */

import type { Clock } from '../../ports/clock.ts';
import type { Ownership } from '../../ports/group/ownership.ts';
import type { PresenceCommand } from '../../ports/ownership/suspension.ts';
import type { OwnershipAnswer } from '../../ports/ownership/types.ts';
import { isQuorum } from '../../protocols/ownership/suspension.ts';
import type { HostKnowledge } from '../../protocols/vms/procedure.ts';
import { armedHostsOf, suspensionRefusal } from '../../protocols/vms/protection/suspension.ts';
import { call, type Steps, sleep, sleepUntil } from '../../util/steps.ts';
import { changeRejectedError } from '../consensus/change-errors.ts';

export interface SuspensionDependencies {
  readonly knowledge: HostKnowledge;
  readonly ownership: Pick<Ownership, 'propose'>;
  readonly clock: Clock;
  readonly bootCount: number;
}

const ORDER_TIMEOUT_MS = 10_000;
const WAIT_MS_MAX = 15_000;
const POLL_INTERVAL_MS = 50;
/** A host has committed its renewal a moment before it hears so, and it needs the leader for that. */
const LAST_ANSWER_MS = 500;

export class FailoverSuspender {
  readonly #dependencies: SuspensionDependencies;
  readonly #knowledge: HostKnowledge;
  #isLeaving = false;
  #isReportingPresence = false;

  constructor(dependencies: SuspensionDependencies) {
    this.#dependencies = dependencies;
    this.#knowledge = dependencies.knowledge;
  }

  /** Suspends failover, and gives the reachable hosts a moment to end their leases. */
  *suspend(): Steps<void> {
    const refusal = suspensionRefusal(this.#knowledge.log());
    if (refusal !== null) throw refusal;
    yield* this.#order(true);
    yield* this.#waitUntil(this.#waitEndUs(), () => !this.#isAnyReachableHostArmed());
  }

  *resume(): Steps<void> {
    if (this.#knowledge.log().format.hasSuspensions) yield* this.#order(false);
  }

  /**
   * Before the agent stops: tells the log, which decides whether that costs the quorum. If it does,
   * the other hosts need this one's vote to end their leases, or else they would pause their VMs.
   */
  *leave(): Steps<void> {
    const { ownership } = this.#dependencies;
    const { log } = this.#knowledge;
    this.#isLeaving = true;
    if (!this.#mayOthersNeedThisVote()) return;
    const endUs = this.#waitEndUs();
    let isAnswered = false;
    ownership.propose([this.#presence()], WAIT_MS_MAX, () => {
      isAnswered = true;
    });
    yield* this.#waitUntil(endUs, () => isAnswered || !this.#canReachQuorum());
    if (log().suspension.lastLeaver === null) return;
    yield* this.#waitUntil(
      endUs,
      () => !this.#isAnyReachableHostArmed() || !this.#canReachQuorum(),
    );
    yield* sleep(this.#dependencies.clock, LAST_ANSWER_MS);
  }

  /** The log takes a host for away after its last agent's stop, or after another host's report. */
  reportPresenceIfAway(): void {
    const { self, log } = this.#knowledge;
    const { ownership, bootCount } = this.#dependencies;
    if (this.#isLeaving || this.#isReportingPresence) return;
    if (!log().suspension.awayHosts.has(self) || log().lastBootOf(self)?.bootCount !== bootCount)
      return;
    this.#isReportingPresence = true;
    ownership.propose([this.#presence()], null, () => {
      this.#isReportingPresence = false;
    });
  }

  *#order(isSuspended: boolean): Steps<void> {
    const command = { type: 'suspend', host: this.#knowledge.self, isSuspended } as const;
    const answer = yield* call<OwnershipAnswer>((done) =>
      this.#dependencies.ownership.propose([command], ORDER_TIMEOUT_MS, done),
    );
    if (!answer.ok) throw changeRejectedError(answer.code);
  }

  #presence(): PresenceCommand {
    const { self: host, log } = this.#knowledge;
    const isLeaving = this.#isLeaving;
    const voters = isLeaving ? log().hosts.voters() : [];
    const unreachable = voters.filter((voter) => !this.#canReach(voter));
    const { bootCount } = this.#dependencies;
    return { type: 'presence', host, bootCount, isLeaving, unreachable };
  }

  #mayOthersNeedThisVote(): boolean {
    const { self, log, isProtected } = this.#knowledge;
    const state = log();
    if (suspensionRefusal(state) !== null || !state.hosts.voters().includes(self)) return false;
    const hasProtectedVm =
      armedHostsOf(state).length > 0 || state.list().some(({ vm }) => isProtected(vm));
    return hasProtectedVm && this.#canReachQuorum();
  }

  #canReach(host: string): boolean {
    return host === this.#knowledge.self || this.#knowledge.isLinkUpTo(host);
  }

  #canReachQuorum(): boolean {
    return isQuorum(this.#knowledge.log().hosts.voters(), (voter) => this.#canReach(voter));
  }

  /** A large cluster keeps no link to most of its hosts, so only the dead ones are left out. */
  #isAnyReachableHostArmed(): boolean {
    const { log, deadHosts } = this.#knowledge;
    const dead = deadHosts();
    return log().suspension.isActive && armedHostsOf(log()).some((host) => !dead.includes(host));
  }

  /** Half a lease is enough to replace a leader that has just left. */
  #waitEndUs(): number {
    const waitMs = Math.min(WAIT_MS_MAX, this.#knowledge.settings()['failover.leaseMs'] / 2);
    return this.#dependencies.clock.nowUs() + waitMs * 1000;
  }

  #waitUntil(endUs: number, isOver: () => boolean): Steps<void> {
    return sleepUntil(this.#dependencies.clock, isOver, { endUs, everyMs: POLL_INTERVAL_MS });
  }
}
