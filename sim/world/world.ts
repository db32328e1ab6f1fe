import { AssertionError, assert } from '../../src/util/assert.ts';
import { SimNetwork } from '../models/network.ts';
import { TripwireError, withTripwires } from '../tripwires.ts';
import type { DecisionLog, LabelledStream } from './decisions.ts';
import { Decisions } from './decisions.ts';
import { ANY_INCARNATION, EventQueue, type SimEvent } from './event-queue.ts';
import type { Fault, FaultKind, FaultPlan } from './fault-plan.ts';
import { type Address, SimHost } from './host.ts';
import type { Witness } from './observer.ts';
import { Probes } from './probes.ts';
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
    owner: SimHost | null = null,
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
    this.schedule(this.nowUs, kind, actor, data, run, owner as SimHost | null, incarnation);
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
