/**
 * Ends a run after its faults: waits for the operator, then for dwcp to come to rest and for the
 * embedder's own condition, and fails the run if they do not come in time.
 */
import { inspect } from 'node:util';
import { NO_FENCING } from '../../src/ports/vms.ts';
import type { DwcpError } from '../../src/util/errors.ts';
import type { SimEventLoop } from '../event-loop/event-loop.ts';
import type { PendingTimer } from '../event-loop/timers.ts';
import type { Timing } from '../world/scenario.ts';
import type { SimHost, World } from '../world/world.ts';
import type { Coverage } from './coverage.ts';
import type { Observer } from './observer.ts';
import type { ClusterScenario } from './options.ts';
import { QuiescenceCheck, type RestDependencies } from './quiescence.ts';

const SECOND_US = 1_000_000;
const POLL_INTERVAL_US = 100_000;
/** How long a run waits for its operator, or for a timer's first tick. */
const WAIT_MAX_US = 600 * SECOND_US;
/** The timers of actors are not visible here, so actors get this long to use them. */
const ACTORS_US = 30 * SECOND_US;

type Settings = Pick<ClusterScenario, 'survivesHostLoss' | 'fencing'> & {
  readonly actors?: unknown;
  readonly invariant?: unknown;
};

interface SettlingDependencies extends RestDependencies {
  readonly observer: Pick<
    Observer<never>,
    'faultsEnded' | 'isOperatorBusy' | 'hasInvariantHeld' | 'invariantOpenSinceUs'
  >;
  readonly coverage: Coverage;
  readonly loop: () => SimEventLoop;
  readonly settled: (() => boolean | Promise<boolean>) | undefined;
  readonly haveAgentsReturned: () => boolean;
}

export class Settling {
  readonly #settings: Settings;
  readonly #timing: Timing;
  readonly #dependencies: SettlingDependencies;
  readonly #world: World;
  readonly #rest: QuiescenceCheck;
  #problem = { checker: 'progress', message: '', cause: undefined as unknown };
  /** Describes the first data directory that a fault has made unusable. */
  #damage: string | null = null;

  constructor(settings: Settings, timing: Timing, dependencies: SettlingDependencies) {
    this.#settings = settings;
    this.#timing = timing;
    this.#dependencies = dependencies;
    this.#world = dependencies.agents.world;
    this.#rest = new QuiescenceCheck(dependencies);
  }

  stopped(host: SimHost): void {
    this.#rest.stopped(host);
  }

  /** A node has refused its data directory. That is expected only after a fault has damaged it. */
  damaged(host: SimHost, error: DwcpError): void {
    const { faults } = host.world.plan;
    if (!faults.some(({ kind }) => kind === 'disk-bit-rot')) return;
    this.#damage ??= `${host.name}: ${error.message}`;
  }

  /** Returns why the run could not settle, if that is no failure. */
  settle(extraUs: number): string | null {
    const limitUs = this.#timing.progressUs + extraUs;
    this.#world.schedule(this.#world.nowUs, 'phase', 'faults ended', null, () =>
      this.#dependencies.observer.faultsEnded(),
    );
    this.#awaitOperator(limitUs);
    // An agent that ignores its signal takes seconds to stop, which is part of the fault.
    const haveStopped = (): boolean => this.#dependencies.machines.down('stopping').length === 0;
    if (!haveStopped()) this.#await(WAIT_MAX_US, haveStopped);
    this.#rest.faultsEnded();
    const beganUs = this.#world.nowUs;
    // Retries have backed off for as long as the run waited without a lost host.
    const isSettled =
      this.#settlesWithoutLostHosts() ||
      this.#awaitGoal(limitUs + (this.#world.nowUs - beganUs) * 2);
    if (isSettled && this.#dependencies.settled === undefined) this.#letAgentsFinish();
    if (this.#world.violation !== null) return null;
    this.#warnOfUntested();
    return isSettled ? null : this.#verdict();
  }

  #awaitOperator(limitUs: number): void {
    const { observer } = this.#dependencies;
    const hasReturned = (): boolean => !observer.isOperatorBusy;
    if (hasReturned() || this.#await(limitUs, hasReturned)) return;
    if (this.#mayNeedLostHost()) this.#bringBackLostHosts();
    if (this.#await(WAIT_MAX_US, hasReturned)) return;
    const what = 'the operator did not return within ten minutes after the faults ended';
    this.#world.violate('operator', `${what}: end its loops when cluster.signal is aborted`);
  }

  /** The delay of fencing, if a host is away. */
  #failoverUs(): number {
    const { fencing } = this.#settings;
    if (fencing === undefined || this.#dependencies.machines.down('lost', 'killed').length === 0)
      return 0;
    return 1_000 * (fencing.afterMs ?? NO_FENCING.afterMs);
  }

  /** If the goal may need a lost host, tries without it first, and otherwise brings it back. */
  #settlesWithoutLostHosts(): boolean {
    if (!this.#mayNeedLostHost()) return false;
    if (this.#rest.hasQuorum() && this.#awaitGoal(this.#timing.progressUs)) return true;
    this.#bringBackLostHosts();
    return false;
  }

  #mayNeedLostHost(): boolean {
    const mustDoWithout = this.#settings.survivesHostLoss === true && this.#rest.hasQuorum();
    return !mustDoWithout && this.#dependencies.machines.down('lost').length > 0;
  }

  #bringBackLostHosts(): void {
    const { machines, coverage, settled } = this.#dependencies;
    this.#world.sometimes('a lost host had to be brought back');
    if (settled !== undefined) {
      coverage.warn(
        'the others did not settle without a lost host, so it was brought back; survivesHostLoss makes that a failure',
      );
    }
    this.#world.schedule(this.#world.nowUs, 'heal', 'host-loss', null, () => machines.end('lost'));
  }

  #awaitGoal(limitUs: number): boolean {
    const { machines, settled, haveAgentsReturned } = this.#dependencies;
    return this.#await(limitUs + this.#failoverUs(), () => {
      const stuck = this.#rest.problem();
      if (stuck !== null) this.#problem = { checker: 'progress', message: stuck, cause: undefined };
      if (stuck !== null) return false;
      if (settled !== undefined) return this.#ask(settled);
      // Without `settled`, the goal is that every agent gets its chance to return.
      const isHostOwed = this.#settings.survivesHostLoss !== true && !haveAgentsReturned();
      return !isHostOwed || machines.down('lost').length === 0;
    });
  }

  /** Goes on while a real process would: as long as an agent or one of its timers is pending. */
  #letAgentsFinish(): void {
    const { haveAgentsReturned } = this.#dependencies;
    const quietUs = this.#world.nowUs + (this.#settings.actors === undefined ? 0 : ACTORS_US);
    const isIdle = (): boolean =>
      haveAgentsReturned() && this.#timers().length === 0 && this.#world.nowUs >= quietUs;
    if (isIdle() || this.#await(this.#timing.progressUs, isIdle)) return;
    const dueUs = this.#slowTimers().flatMap(({ leftUs }) => (leftUs < WAIT_MAX_US ? leftUs : []));
    if (dueUs.length > 0) this.#await(Math.max(...dueUs) + SECOND_US, isIdle);
  }

  /** Runs the world until `isDone` holds at one of the regular looks, or for `limitUs`. */
  #await(limitUs: number, isDone: () => boolean | Promise<boolean>): boolean {
    const world = this.#world;
    const { agents, machines } = this.#dependencies;
    let phase: 'polling' | 'done' | 'late' = 'polling';
    const poll = async (): Promise<void> => {
      if (phase !== 'polling') return;
      // The error of a failed disk asks the operator to restart the agent.
      for (const host of agents.hostsWithDiskErrors) machines.restart(host);
      if ((await isDone()) && phase === 'polling') phase = 'done';
      else schedulePoll();
    };
    const schedulePoll = (): void => {
      world.schedule(
        world.nowUs + POLL_INTERVAL_US,
        'settled?',
        'observer',
        null,
        () => void poll(),
      );
    };
    const hasEnded = (): boolean => phase === 'done';
    schedulePoll();
    world.run(world.nowUs + limitUs, hasEnded);
    if (!hasEnded()) phase = 'late';
    return hasEnded();
  }

  async #ask(settled: () => boolean | Promise<boolean>): Promise<boolean> {
    const recordProblem = (message: string, cause?: unknown): void => {
      this.#problem = { checker: 'settled', message, cause };
    };
    if (this.#problem.checker !== 'settled') recordProblem('settled(nodes) never answered');
    try {
      const answer: unknown = await settled();
      if (answer === true) return true;
      const instead =
        answer === false ? '' : `: it must return a boolean, not ${inspect(answer, { depth: -1 })}`;
      recordProblem(`settled(nodes) never became true${instead}`);
    } catch (error) {
      recordProblem(
        `settled(nodes) kept throwing: ${error instanceof Error ? error.message : inspect(error)}`,
        error,
      );
    }
    return false;
  }

  /** For a run that did not settle: returns why it could not, or else fails it. */
  #verdict(): string | null {
    const { coverage, machines } = this.#dependencies;
    const excuse = this.#damage ?? this.#rest.awaitedClaim();
    if (excuse !== null) {
      coverage.warn('only safety was checked, because a fault left work that needs an operator');
      return excuse;
    }
    const { checker, message, cause } = this.#problem;
    const away = machines.down('lost', 'killed').map(({ name }) => name);
    const without = away.length === 0 ? '' : `, without ${away.join(' and ')}`;
    this.#world.violate(
      checker,
      [`after the faults ended${without}, ${message}`, ...this.#rest.lostVms()].join('; lost '),
      cause === undefined ? null : new Error(message, { cause }),
    );
    return null;
  }

  #warnOfUntested(): void {
    const { coverage, observer, settled, nodes } = this.#dependencies;
    const { nowUs } = this.#world;
    // When `settled` ends a run, a plain `setTimeout` is most often the time limit of an open call.
    const isJob = ({ repeats, isAwaited }: PendingTimer): boolean =>
      repeats || isAwaited === true || settled === undefined;
    if (this.#slowTimers().some(isJob)) {
      coverage.warn(
        "an agent's timer never fired, so the code after it did not run: raise timing.chaosUs",
      );
    }
    if (settled !== undefined && nodes().length === 0) coverage.warn('settled got no node');
    if (this.#settings.invariant !== undefined && !observer.hasInvariantHeld) {
      coverage.warn('the invariant never got an answer');
    } else if (
      2 * (nowUs - (observer.invariantOpenSinceUs ?? nowUs)) >
      nowUs - this.#timing.setUpUs
    ) {
      coverage.warn('the invariant waited for one answer all through the second half of the run');
    }
  }

  #timers(): readonly PendingTimer[] {
    const loop = this.#dependencies.loop();
    return loop.timers.pending().filter(({ process }) => process !== loop.observer);
  }

  /** The timers of which none of the same kind has fired. */
  #slowTimers(): readonly PendingTimer[] {
    const ranUs = this.#world.nowUs - this.#timing.setUpUs;
    const { tickedUs } = this.#dependencies.loop().timers;
    return this.#timers().filter(({ repeats, delayUs }) =>
      repeats ? !tickedUs.has(delayUs) : delayUs > ranUs,
    );
  }
}
