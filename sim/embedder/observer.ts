/** Runs the test's own code beside the hosts: `setUp`, `operator` and `invariant`. */

import { inspect } from 'node:util';
import type { DwcpNode } from '../../src/api/node.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { validateInput } from '../../src/util/input/validate.ts';
import type { PendingCallObserver } from '../../src/util/pending-calls.ts';
import type { SimEventLoop } from '../event-loop/event-loop.ts';
import { after } from '../event-loop/timers.ts';
import type { SimHost, World } from '../world/world.ts';
import type { Coverage } from './coverage.ts';
import type { Machines } from './machines.ts';
import { type ClusterScenario, hostName, type SimulatedCluster } from './options.ts';
import { isAbort, rejectLazyResult } from './outcomes.ts';

const ASYNC_INVARIANT_EVERY_MS = 100;
const OUTLIVED_HOST =
  "code that uses an agent's node outlived a crash of its host, because the test called it directly: reach it through a socket or an actor";

interface ObserverDependencies {
  readonly world: World;
  readonly machines: Machines;
  readonly coverage: Coverage;
  readonly loop: () => SimEventLoop;
  readonly nodes: () => readonly DwcpNode[];
}

export class Observer<Fakes> {
  /** Set before any host starts. */
  fakes: Fakes = undefined as Fakes;
  isOperatorBusy = false;
  /** An `async` invariant may get no answers from the nodes. */
  hasInvariantHeld = false;
  /** When the `async` check began that has not answered yet. No other check begins meanwhile. */
  invariantOpenSinceUs: number | null = null;
  readonly #scenario: ClusterScenario<Fakes>;
  readonly #dependencies: ObserverDependencies;
  readonly #faultsEnded = new AbortController();
  readonly #cluster: SimulatedCluster;
  /** By host, whether the test was given its latest node. If not, it has that node from the agent. */
  readonly #handOuts = new Map<string, { isGiven: boolean }>();
  #isInvariantDue = false;

  constructor(scenario: ClusterScenario<Fakes>, dependencies: ObserverDependencies) {
    this.#scenario = scenario;
    this.#dependencies = dependencies;
    const { world, machines } = dependencies;
    const named = (name: string): SimHost =>
      world.hostNamed(validateInput(hostName(world.hosts.length), 'the host', name));
    // The caller may be a fake on the very host that is hit, so the hit is an event of its own.
    const soon = (what: string, { name }: SimHost, run: () => void): void =>
      void world.schedule(world.nowUs, what, name, null, run);
    this.#cluster = {
      nodes: () => this.giveNodes(),
      signal: this.#faultsEnded.signal,
      kill: (name) => {
        const host = named(name);
        if (dependencies.loop().isObserving()) machines.kill(host);
        else soon('kill', host, () => machines.kill(host));
      },
      restart: async (name) => {
        const host = named(name);
        await new Promise<void>((done) =>
          soon('restart', host, () => {
            machines.stop(host, done);
            machines.end('killed', host);
          }),
        );
        await this.#untilStarted(host);
      },
    };
    if (scenario.setUp !== undefined)
      world.schedule(0, 'phase', 'setUp', null, () => this.#setUp());
    if (scenario.invariant !== undefined) {
      world.checkers.push({ name: 'invariant', onEvent: () => this.#afterEvent() });
    }
  }

  /** Call it in an event of the observer, when the agents start. */
  start(): void {
    this.#isInvariantDue = true;
    const { operator } = this.#scenario;
    if (operator === undefined) return;
    const { world, loop } = this.#dependencies;
    const run = async (): Promise<void> => {
      try {
        rejectLazyResult('operator', await operator(this.#cluster, this.fakes));
      } catch (error) {
        const { aborted } = this.#cluster.signal;
        if (!(aborted && isAbort(error))) loop().fail('operator', error);
      }
      this.isOperatorBusy = false;
    };
    this.isOperatorBusy = true;
    world.schedule(world.nowUs, 'phase', 'operator', null, () => void run());
  }

  /** Call it in an event of the observer. */
  faultsEnded(): void {
    this.#faultsEnded.abort();
  }

  /** The running nodes, for code of the test that may wait for their answers. */
  giveNodes(): readonly DwcpNode[] {
    const nodes = this.#dependencies.nodes();
    for (const { id } of nodes) {
      const handOut = this.#handOuts.get(id);
      if (handOut) handOut.isGiven = true;
    }
    return nodes;
  }

  /**
   * A crash ends the callers on its own host. The observer lives on, so its calls on that host's node
   * must fail, as those of a real operator would. So does a handler of the agent that the test has
   * called directly, because nothing but its use of the agent's node tells it from the test.
   */
  watchCalls(host: SimHost): PendingCallObserver {
    const { coverage, loop } = this.#dependencies;
    const { incarnation } = host;
    const open: ((error: DwcpError) => void)[] = [];
    const handOut = { isGiven: false };
    this.#handOuts.set(host.name, handOut);
    const isDown = (): DwcpError =>
      new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `the agent of ${host.name} has crashed`, {
        hint: 'Take a running node from cluster.nodes(), and try again.',
      });
    host.whenCrashed(() => {
      for (const fail of open.splice(0)) fail(isDown());
    });
    return {
      onBegin: (fail) => {
        if (!loop().isObserving()) return;
        if (host.incarnation === incarnation) open.push(fail);
        else fail(isDown());
      },
      failed: (error) => {
        if (host.incarnation === incarnation) coverage.countError(error);
        else if (!handOut.isGiven) coverage.warn(OUTLIVED_HOST);
      },
    };
  }

  #setUp(): void {
    try {
      this.fakes = this.#scenario.setUp?.(this.#cluster) as Fakes;
      if (!(this.fakes instanceof Promise)) return;
      throw new DwcpError('ERR_DWCP_USAGE', 'setUp returned a promise, but must be synchronous');
    } catch (error) {
      this.#dependencies.loop().fail('set-up', error);
    }
  }

  async #untilStarted(host: SimHost): Promise<void> {
    const { machines, nodes, loop } = this.#dependencies;
    const isAway = (): boolean => machines.down('lost', 'killed').includes(host);
    while (!isAway() && !nodes().some(({ id }) => id === host.name)) {
      await loop().timers.wait(after(10), undefined);
    }
  }

  #afterEvent(): null {
    if (this.#isInvariantDue) this.#dependencies.loop().observe(this.#checkInvariant);
    return null;
  }

  readonly #checkInvariant = (): void => {
    try {
      const answer = this.#scenario.invariant?.(this.#dependencies.nodes(), this.fakes);
      if (typeof (answer as Partial<PromiseLike<unknown>> | null)?.then === 'function')
        void this.#awaitInvariant(answer);
      else this.#judge(answer);
    } catch (error) {
      this.#dependencies.loop().fail('invariant', error);
    }
  };

  async #awaitInvariant(answer: unknown): Promise<void> {
    const loop = this.#dependencies.loop();
    this.#isInvariantDue = false;
    this.giveNodes();
    this.invariantOpenSinceUs = this.#dependencies.world.nowUs;
    try {
      this.#judge(await answer);
    } catch (error) {
      // A call that a fault made fail says nothing about the rule.
      const isUnanswered =
        error instanceof DwcpError && (error.isRetryable || error.code === 'ERR_DWCP_CLOSED');
      if (!isUnanswered) loop.fail('invariant', error);
    }
    this.invariantOpenSinceUs = null;
    await loop.timers.wait(after(ASYNC_INVARIANT_EVERY_MS), undefined);
    this.#isInvariantDue = true;
  }

  #judge(answer: unknown): void {
    rejectLazyResult('invariant', answer);
    if (answer === true || answer === undefined || answer === null) this.hasInvariantHeld = true;
    else this.#dependencies.world.violate('invariant', `the invariant returned ${inspect(answer)}`);
  }
}
