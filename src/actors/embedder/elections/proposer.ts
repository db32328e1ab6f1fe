/**
 * Proposes this host's changes of leases, all that wait in one command, and one command at a time.
 * They take one place in the host's queue for the log, apart from that of the calls on documents.
 */
import type { Timer } from '../../../ports/clock.ts';
import { LEASE_LIMITS, type LeaseChange } from '../../../ports/ownership/collections.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import { leaseChangeObstacle } from './obstacles.ts';

export interface Proposal {
  readonly change: LeaseChange;
  /** Not called if a later change of the same lease replaces this one. */
  readonly done: (isApplied: boolean, sentUs: number) => void;
}

const PROPOSAL_RETRY_US = 50_000;

export class LeaseProposer {
  readonly #dependencies: ProtocolDependencies;
  readonly #queuedProposals = new Map<string, Proposal>();
  /** The messages of the obstacles that were reported and still exist. */
  #reportedObstacles: readonly string[] = [];
  #firstSubmittedAtUs = 0;
  #lastProposalSequence = 0;
  #isProposing = false;
  #isClosed = false;
  #timer: Timer | null = null;
  #onIdle = (): void => {};

  constructor(dependencies: ProtocolDependencies) {
    this.#dependencies = dependencies;
  }

  get warnings(): readonly string[] {
    return this.#reportedObstacles;
  }

  get isBusy(): boolean {
    return this.#isProposing || this.#queuedProposals.size > 0;
  }

  submit(proposal: Proposal): void {
    const { type, name } = proposal.change;
    this.#firstSubmittedAtUs ||= this.#dependencies.clock.nowUs();
    this.#queuedProposals.delete(name);
    // Releases outlive their candidacies, so they could pile up. Without one, the lease expires.
    if (type === 'release' && this.#queuedProposals.size >= LEASE_LIMITS.candidacies) return;
    this.#queuedProposals.set(name, proposal);
    this.#scheduleProposals(0);
  }

  /** Resolves once everything is answered that can be proposed now. */
  drain(): Promise<void> {
    return new Promise((resolve) => {
      this.#onIdle = resolve;
      this.#scheduleProposals(0);
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#reportedObstacles = [];
    this.#timer?.cancel();
  }

  #scheduleProposals(delayUs: number): void {
    if (this.#isProposing || this.#isClosed) return;
    const { clock } = this.#dependencies;
    this.#timer?.cancel();
    this.#timer = clock.setTimer(clock.nowUs() + delayUs, () => this.#proposeDue());
  }

  #proposeDue(): void {
    const dueProposals: Proposal[] = [];
    const obstacles: DwcpError[] = [];
    for (const proposal of this.#queuedProposals.values()) {
      const obstacle = leaseChangeObstacle(
        proposal.change,
        this.#firstSubmittedAtUs,
        this.#dependencies,
      );
      if (obstacle === null) dueProposals.push(proposal);
      else if (obstacle === 'passing') continue;
      else if (proposal.change.type === 'release')
        this.#queuedProposals.delete(proposal.change.name);
      else obstacles.push(obstacle);
    }
    if (dueProposals.length > 0) this.#propose(dueProposals);
    else this.#onIdle();
    if (this.#queuedProposals.size > 0) this.#scheduleProposals(PROPOSAL_RETRY_US);
    this.#report(obstacles);
  }

  #propose(dueProposals: readonly Proposal[]): void {
    const { self: host, group, ownership, applied, clock } = this.#dependencies;
    const changes = dueProposals.map(({ change }) => change);
    for (const { name } of changes) this.#queuedProposals.delete(name);
    this.#isProposing = true;
    this.#lastProposalSequence += 1;
    const sequence = this.#lastProposalSequence;
    const sentUs = clock.nowUs();
    const onAnswer = (isOk: boolean): void => {
      this.#isProposing = false;
      this.#scheduleProposals(0);
      for (const { change, done } of dueProposals) {
        const lease = applied.machine.leases.get(change.name);
        done(isOk && lease?.host === host && lease.sequence === sequence, sentUs);
      }
    };
    // It has no time limit, so that abandoned commands cannot pile up in the engine.
    ownership.propose(
      [{ type: 'leases', host, bootCount: group.bootCount, sequence, changes }],
      null,
      (outcome) => void Promise.resolve(outcome.ok && outcome.value.ok).then(onAnswer),
    );
  }

  #report(obstacles: readonly DwcpError[]): void {
    const obstaclesByText = new Map(
      obstacles.map((error) => [`${error.message}. ${error.hint}`, error]),
    );
    const lastReported = this.#reportedObstacles;
    this.#reportedObstacles = [...obstaclesByText.keys()];
    for (const [text, error] of obstaclesByText) {
      if (lastReported.includes(text)) continue;
      this.#dependencies.log({ code: error.code }, text);
      this.#dependencies.view.events$.next({ type: 'fault', error });
    }
  }
}
