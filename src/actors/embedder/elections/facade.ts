/** `node.elect`: checks the arguments, and keeps one candidate for each name. */
import { z } from 'zod';
import type { ElectOptions, Term } from '../../../api.ts';
import type { Timer } from '../../../ports/clock.ts';
import { LEASE_LIMITS } from '../../../ports/ownership/collections.ts';
import { CALLBACK_CLEAN_UP_TIMEOUT_US } from '../../../protocols/elections/candidacy.ts';
import { DwcpError } from '../../../util/errors.ts';
import { callable, integerInRange } from '../../../util/input/schemas.ts';
import { validateInput } from '../../../util/input/validate.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import { CALL_OPTIONS } from '../call-options.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { collectionName } from '../documents/arguments.ts';
import type { ActorRestartTracker, SupersededCheck } from '../restart-tracker.ts';
import { Candidate, type CandidateDependencies } from './candidate.ts';
import { noLeasesUnderPbftError } from './obstacles.ts';
import { LeaseProposer } from './proposer.ts';
import { activeTermCheckByLog } from './term.ts';

const STOP_TIMEOUT_US = CALLBACK_CLEAN_UP_TIMEOUT_US + 500_000;

const optionsSchema = z
  .strictObject({
    // By default, a term ends before a call on documents times out because its host is cut off.
    ttlMs: integerInRange({ min: 100, max: LEASE_LIMITS.ttlMs }).default(10_000),
    signal: CALL_OPTIONS.signal,
  })
  .prefault({});

export class Elections {
  readonly #dependencies: CandidateDependencies;
  /** By name: the active candidate, and at most one that waits for it to end. */
  readonly #candidates = new Map<string, readonly Candidate[]>();
  /** Each resolves the promise of a call. */
  readonly #electCallResolvers = new Set<() => void>();
  readonly #restartTracker: ActorRestartTracker;
  readonly #supersededChecks = new WeakMap<Candidate, SupersededCheck>();
  #isLeaseCheckQueued = false;
  #isStopped = false;

  constructor(
    dependencies: ProtocolDependencies,
    { onException }: EmbedderDependencies,
    restartTracker: ActorRestartTracker,
  ) {
    this.#restartTracker = restartTracker;
    const { self, applied, clock } = dependencies;
    this.#dependencies = {
      self,
      applied,
      clock,
      onException,
      proposer: new LeaseProposer(dependencies),
    };
    applied.entryListeners.push(() => this.#onLogChanged());
    activeTermCheckByLog.set(applied, (name) => this.#candidatesFor(name)[0]?.isInTerm === true);
  }

  elect(name: string, options: ElectOptions, callback: (term: Term) => unknown): Promise<void> {
    validateInput(collectionName, 'the name of an election', name);
    const { ttlMs, signal } = validateInput(optionsSchema, 'the options of elect', options);
    validateInput(callable, `the callback of the election "${name}"`, callback);
    if (this.#isStopped || signal?.aborted) return Promise.resolve();
    for (const each of this.#candidatesFor(name))
      if (this.#supersededChecks.get(each)?.()) each.withdraw();
    this.#checkCanJoinElection(name);
    return new Promise((resolve) => {
      const withdraw = (): void => candidate.withdraw();
      const finish = (): void => {
        signal?.removeEventListener('abort', withdraw);
        this.#electCallResolvers.delete(finish);
        resolve();
      };
      const onEnd = (): void => {
        const others = this.#candidatesFor(name).filter((each) => each !== candidate);
        this.#setCandidates(name, others);
        finish();
      };
      const candidate = new Candidate(this.#dependencies, { name, ttlMs, callback, onEnd });
      this.#supersededChecks.set(candidate, this.#restartTracker.trackNamedRegistration());
      this.#electCallResolvers.add(finish);
      signal?.addEventListener('abort', withdraw, { once: true });
      this.#setCandidates(name, [...this.#candidatesFor(name), candidate]);
    });
  }

  warnings(): readonly string[] {
    const stuckElections = [...this.#candidates].filter(
      ([, [active]]) => active?.isBlockedByTermCallback,
    );
    const why = 'the callback of its last term has not returned, although its signal is aborted';
    return [
      ...this.#dependencies.proposer.warnings,
      ...stuckElections.map(([name]) => `this host is no candidate for "${name}": ${why}`),
    ];
  }

  /** Aborts every term at once, and then waits briefly for the log to take the releases. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    const { self, clock, proposer } = this.#dependencies;
    if (this.#electCallResolvers.size > 0 || proposer.isBusy) {
      const reason = new DwcpError('ERR_DWCP_CLOSED', `node "${self}" was stopped`, {
        hint: 'Use the node that the next startNode returns.',
      });
      const stopPromises = [...this.#candidates.values()].flat().map((each) => each.stop(reason));
      let timeoutTimer: Timer | undefined;
      await new Promise<void>((resolve) => {
        timeoutTimer = clock.setTimer(clock.nowUs() + STOP_TIMEOUT_US, resolve);
        void Promise.all(stopPromises).then(() => proposer.drain().then(resolve));
      });
      timeoutTimer?.cancel();
    }
    proposer.close();
    for (const finish of this.#electCallResolvers) finish();
  }

  #checkCanJoinElection(name: string): void {
    if (this.#dependencies.applied.machine.eraVoting.era.engine === 'pbft')
      throw noLeasesUnderPbftError();
    if (this.#candidatesFor(name).some((each) => !each.isWithdrawn)) {
      throw new DwcpError('ERR_DWCP_USAGE', `this node is already a candidate for "${name}"`, {
        hint: 'Call elect once for each name, or abort the signal of the earlier call first.',
      });
    }
    if (this.#candidates.has(name) || this.#candidates.size < LEASE_LIMITS.candidacies) return;
    const why = `this node has its limit of ${LEASE_LIMITS.candidacies} candidacies`;
    throw new DwcpError('ERR_DWCP_LIMIT', `cannot join the election "${name}": ${why}`, {
      hint: 'End some through their signal, or let one holder do several jobs.',
      isRetryable: false,
    });
  }

  #candidatesFor(name: string): readonly Candidate[] {
    return this.#candidates.get(name) ?? [];
  }

  #setCandidates(name: string, candidates: readonly Candidate[]): void {
    if (candidates.length === 0) this.#candidates.delete(name);
    else this.#candidates.set(name, candidates);
    if (!this.#isStopped) candidates[0]?.start();
  }

  #onLogChanged(): void {
    if (this.#candidates.size === 0 || this.#isLeaseCheckQueued) return;
    this.#isLeaseCheckQueued = true;
    // The embedder's code must not run inside the state machine.
    void Promise.resolve().then(() => {
      this.#isLeaseCheckQueued = false;
      for (const [active] of this.#candidates.values()) active?.onLogChanged();
    });
  }
}
