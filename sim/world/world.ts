import type { ActorHost, ActorRef, SpawnOptions } from '../../src/actors/host/system.ts';
import { AssertionError, assert } from '../../src/util/assert.ts';
import { createSimActorHost } from '../models/actor-host.ts';
import { HostClock } from '../models/clock.ts';
import { SimDisk } from '../models/disk.ts';
import type { Address } from '../models/network.ts';
import { SimNetwork } from '../models/network.ts';
import { TripwireError, withTripwires } from '../tripwires.ts';
import type { DecisionLog, LabelledStream } from './decisions.ts';
import { Decisions } from './decisions.ts';
import type { EventOwner } from './event-queue.ts';
import { ANY_INCARNATION, EventQueue, type SimEvent } from './event-queue.ts';
import type { Fault, FaultKind, FaultPlan } from './fault-plan.ts';
import { Probes } from './probes.ts';
import type { Reply, Request } from './requests.ts';
import { TraceHash } from './trace-hash.ts';
import type { Checker, Violation } from './violation.ts';

/** What a `World` is built from. `simulate` fills these in from a scenario. */
export interface WorldOptions {
  readonly seed: number;
  readonly plan: FaultPlan;
  /** Names of the machines that faults may hit. */
  readonly hosts: readonly string[];
  /** Names of the machines that only partitions and losses may hit. */
  readonly clients: readonly string[];
  readonly replay?: DecisionLog | null;
  readonly recordDecisions?: boolean;
  /** Sees each event before it runs. */
  readonly onEvent?: ((event: SimEvent, rolling: number) => void) | null;
  readonly witness?: Witness | null;
}

const FREEZING_SEEDS = 4;
/** This many events without time advancing are treated as an infinite loop. */
const EVENTS_AT_ONE_INSTANT_MAX = 1_000_000;

/** One simulation: an event queue, a clock in whole microseconds, and no input from outside. */
export class World {
  nowUs = 0;
  events = 0;
  violation: Violation | null = null;
  readonly decisions: Decisions;
  readonly plan: FaultPlan;
  readonly probes: Probes;
  readonly hash: TraceHash = new TraceHash();
  readonly network: SimNetwork;
  readonly hosts: readonly SimHost[];
  /** Hosts first, then clients. */
  readonly nodes: readonly SimHost[];
  readonly checkers: Checker<World>[] = [];
  /**
   * Handlers for the faults of a scenario's own models. A handler returns false when the fault does
   * not apply now, and may return a function that ends it.
   */
  readonly faultHandlers: Map<FaultKind, (fault: Fault) => boolean | (() => void)> = new Map();
  /**
   * Freezing messages exposes code that writes to a shared message. It is slow, so only one seed in
   * four does it.
   */
  readonly freezesMessages: boolean;
  readonly witness: Witness | null;
  /** Runs one event. A simulation of asynchronous code also runs the promise jobs that follow. */
  perform: (event: SimEvent) => unknown = (event) => event.run(event);
  readonly #queue = new EventQueue();
  readonly #names = new Map<string, SimHost>();
  readonly #onEvent: ((event: SimEvent, rolling: number) => void) | null;
  #sequence = 0;
  #stepping = false;

  constructor(options: WorldOptions) {
    const { seed, plan, replay, recordDecisions, hosts, clients } = options;
    this.freezesMessages = seed % FREEZING_SEEDS === 0;
    this.witness = options.witness ?? null;
    this.decisions = new Decisions({
      seed,
      replay: replay ?? null,
      record: recordDecisions ?? false,
    });
    this.plan = plan;
    this.probes = new Probes(this.decisions, plan.buggify);
    this.network = new SimNetwork(this);
    this.#onEvent = options.onEvent ?? null;
    this.nodes = [...hosts, ...clients].map((name, index) => new SimHost(this, index, name));
    this.hosts = this.nodes.slice(0, hosts.length);
    for (const node of this.nodes) {
      assert(!this.#names.has(node.name), `host names are unique, got ${node.name} twice`);
      this.#names.set(node.name, node);
    }
  }

  random(label: string): LabelledStream {
    return this.decisions.stream(label);
  }

  /** Counts a coverage probe. A campaign fails if no seed hits a probe that its scenario lists. */
  sometimes(label: string, hit: boolean = true): void {
    this.probes.sometimes(label, hit);
  }

  /** Occasionally returns true, in some runs. The caller then triggers a rare condition. */
  buggify(label: string): boolean {
    return this.probes.buggify(label);
  }

  /** The world stops at its first violation. */
  violate(checker: string, message: string, details: unknown = null): void {
    this.violation ??= { checker, message, atUs: this.nowUs, details };
  }

  hostNamed(name: Address): SimHost {
    const host = this.#names.get(name);
    assert(host !== undefined, `a host of this world, got "${name}"`);
    return host;
  }

  /** Indices wrap around, so that a fault plan still fits a smaller world. */
  nodeAt(index: number): SimHost {
    return this.nodes[index % this.nodes.length] as SimHost;
  }

  hostAt(index: number): SimHost {
    return this.hosts[index % this.hosts.length] as SimHost;
  }

  schedule(
    atUs: number,
    kind: string,
    actor: string,
    data: unknown,
    run: (event: SimEvent) => void,
    owner: EventOwner | null = null,
    incarnation: number = owner === null ? ANY_INCARNATION : owner.incarnation,
    context: unknown = null,
  ): SimEvent {
    assert(Number.isSafeInteger(atUs) && atUs >= this.nowUs, 'whole microseconds from now on');
    const sequence = this.#sequence;
    this.#sequence += 1;
    const event: SimEvent = {
      atUs,
      sequence,
      kind,
      actor,
      data,
      run,
      context,
      owner,
      incarnation,
      cancelled: false,
    };
    this.#queue.push(event);
    this.witness?.scheduled(event);
    return event;
  }

  /** Events that a paused host missed happen now, in their old order. */
  reschedule(event: SimEvent): void {
    const { kind, actor, data, owner, incarnation } = event;
    const run = (): void => {
      if (!event.cancelled) event.run(event);
    };
    this.schedule(this.nowUs, kind, actor, data, run, owner, incarnation);
  }

  /**
   * Runs until `untilUs`, until `done` holds after an event, until the queue is empty, or until a
   * violation.
   */
  run(untilUs: number, done: (() => boolean) | null = null): void {
    assert(!this.#stepping, 'a world steps once at a time');
    this.#stepping = true;
    try {
      withTripwires(() => this.#loop(untilUs, done));
    } finally {
      this.#stepping = false;
    }
    if (this.violation === null && done === null) this.nowUs = Math.max(this.nowUs, untilUs);
  }

  /** Runs every checker's final audit, and stops at the first violation. */
  audit(): void {
    for (const { name, audit } of this.checkers) {
      if (this.violation !== null) return;
      const finding = audit?.(this) ?? null;
      if (finding !== null) this.violate(name, finding.message, finding.details ?? null);
    }
  }

  #loop(untilUs: number, done: (() => boolean) | null): void {
    const watchers = this.checkers.filter((checker) => checker.onEvent !== undefined);
    let atOnce = 0;
    while (this.violation === null) {
      const next = this.#queue.peek();
      if (next === null || next.atUs > untilUs) return;
      const event = this.#queue.pop();
      if (event.cancelled) continue;
      const { owner } = event;
      if (owner !== null) {
        const { incarnation } = event;
        if (incarnation !== ANY_INCARNATION && incarnation !== owner.incarnation) continue;
        if (owner.paused) {
          owner.hold(event);
          continue;
        }
      }
      atOnce = event.atUs === this.nowUs ? atOnce + 1 : 0;
      if (atOnce >= EVENTS_AT_ONE_INSTANT_MAX) this.#throwTimeStalled();
      this.nowUs = event.atUs;
      this.#dispatch(event);
      this.witness?.ended(this);
      for (const { name, onEvent } of watchers) {
        const finding = onEvent?.(this) ?? null;
        if (finding !== null) this.violate(name, finding.message, finding.details ?? null);
      }
      if (done?.() === true) return;
    }
  }

  #throwTimeStalled(): never {
    throw new AssertionError(`time moves on after ${this.nowUs} us`);
  }

  #dispatch(event: SimEvent): void {
    this.events += 1;
    this.hash.event(event.atUs, event.kind, event.actor);
    if (event.data !== null) this.hash.value(event.data);
    this.#onEvent?.(event, this.hash.rolling);
    this.witness?.begins(event, this);
    try {
      const returned = this.perform(event);
      // Fast path: nearly every event returns nothing.
      if (returned !== undefined) assertNoPromise(returned, event);
    } catch (error) {
      const tripped = error instanceof TripwireError;
      const text = error instanceof Error ? `${error.name}: ${error.message}` : String(error);
      this.violate(tripped ? 'tripwire' : 'uncaught', `${event.actor}: ${text}`);
    }
  }
}

function assertNoPromise(returned: unknown, { actor }: SimEvent): void {
  const isPromise = typeof (returned as { then?: unknown } | null)?.then === 'function';
  assert(!isPromise, `${actor} returned a promise; it must be synchronous`);
}

/** The same message object goes to every receiver, so a handler must not modify it. */
type Handler = (message: never, from: Address) => void;

/**
 * One simulated machine. A crash ends its incarnation: all pending events, timers and completions
 * are dropped, and only the disk's content survives.
 */
export class SimHost implements EventOwner {
  readonly index: number;
  readonly name: string;
  readonly world: World;
  readonly disk: SimDisk;
  clock: HostClock;
  incarnation = 1;
  up = true;
  paused = false;
  /**
   * Free for the scenario's use, such as for the state machine that it created. Cleared by a crash.
   */
  state: unknown = null;
  readonly #deferredEvents: SimEvent[] = [];
  readonly #streams = new Map<string, LabelledStream>();
  /** The crash listeners of the kernel and of other models that outlive this machine's processes. */
  readonly #whenCrashed: ((how: 'crash' | 'exit') => void)[] = [];
  readonly #handlers = new Map<string, Handler>();
  readonly #actors = new Map<string, ActorRef<never>>();
  #actorHost: ActorHost | null = null;

  constructor(world: World, index: number, name: string) {
    this.world = world;
    this.index = index;
    this.name = name;
    this.clock = new HostClock(this);
    this.disk = new SimDisk(this);
  }

  /** This host's random stream for `label`. The stream continues across restarts. */
  random(label: string): LabelledStream {
    let stream = this.#streams.get(label);
    if (stream === undefined) {
      stream = this.world.random(`${this.name}/${label}`);
      this.#streams.set(label, stream);
    }
    return stream;
  }

  /** Schedules `run`. It is dropped if the host crashes first. */
  after(
    delayUs: number,
    kind: string,
    run: (event: SimEvent) => void,
    data: unknown = null,
    context: unknown = null,
  ): SimEvent {
    const { world, name, incarnation } = this;
    const atUs = world.nowUs + delayUs;
    return world.schedule(atUs, kind, name, data, run, this, incarnation, context);
  }

  /** Receives messages sent to `NAME-OF-HOST/name`, without an actor. */
  on<M>(name: string, handler: (message: M, from: Address) => void): void {
    this.#handlers.set(name, handler as Handler);
  }

  /** Spawns a dwcp actor on the simulator's scheduler. */
  spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M> {
    const ref = this.actorHost().spawn(options);
    this.#actors.set(options.name, ref as ActorRef<never>);
    return ref;
  }

  actorHost(): ActorHost {
    this.#actorHost ??= createSimActorHost(this);
    return this.#actorHost;
  }

  send(to: Address, message: unknown): void {
    this.world.network.send(this, to, message);
  }

  reply<O>(request: Request, output: O): void {
    this.send(request.from, { type: 'reply', id: request.id, output } satisfies Reply<O>);
  }

  /** The network's entry point. A message without a receiver is lost, and counted. */
  receive(name: string, message: unknown, from: Address): void {
    const handler = this.#handlers.get(name);
    if (handler !== undefined) return handler(message as never, from);
    const taken = this.#actors.get(name)?.tell(message as never) ?? 'dead';
    if (taken !== 'accepted') this.world.network.lost += 1;
  }

  /** An `exit` is the orderly end of the process. The listeners decide what outlives that. */
  crash(how: 'crash' | 'exit' = 'crash'): void {
    assert(this.up, `${this.name} runs`);
    this.up = false;
    this.paused = false;
    this.incarnation += 1;
    this.#deferredEvents.length = 0;
    this.#handlers.clear();
    this.#actors.clear();
    this.#actorHost = null;
    this.state = null;
    this.disk.crash();
    for (const tell of this.#whenCrashed) tell(how);
  }

  /** Calls `tell` at every crash, for models that outlive a process, such as its sockets' peers. */
  whenCrashed(tell: (how: 'crash' | 'exit') => void): void {
    this.#whenCrashed.push(tell);
  }

  restart(): void {
    assert(!this.up, `${this.name} is down`);
    this.up = true;
    this.clock = this.clock.restarted(this);
  }

  /** Holds this host's events until {@link resume}. Its clock keeps running. */
  pause(): void {
    this.paused = true;
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    this.clock.resumed();
    for (const event of this.#deferredEvents.splice(0)) this.world.reschedule(event);
  }

  hold(event: SimEvent): void {
    this.#deferredEvents.push(event);
  }
}

/**
 * Observes a run's internals. It must not draw random numbers or change state, so that the trace
 * stays the same.
 */
export interface Witness {
  /** The event that runs now has caused `event`. */
  scheduled(event: SimEvent): void;
  begins(event: SimEvent, world: World): void;
  /** The event that runs now begins or ends `fault`. An aimed fault names the host that it hit. */
  faulted?(fault: Fault, world: World): void;
  /** The network has dropped a message at its sender. */
  lost(from: SimHost, to: SimHost, message: unknown): void;
  /** The actor at `path` has taken a message, and now has `state`. */
  handled(host: SimHost, path: string, message: unknown, state: unknown): void;
  ended(world: World): void;
}
