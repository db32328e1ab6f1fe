import type { ActorHost, ActorRef, SpawnOptions } from '../../src/actors/host/system.ts';
import { assert } from '../../src/util/assert.ts';
import { createSimActorHost } from '../models/actor-host.ts';
import { HostClock } from '../models/clock.ts';
import { SimDisk } from '../models/disk.ts';
import type { LabelledStream } from './decisions.ts';
import type { EventOwner, SimEvent } from './event-queue.ts';
import type { World } from './world.ts';

/** A message's destination: `host-1/replica`. */
export type Address = string;

/** A client's request. A server answers with {@link SimHost.reply}. */
export interface Request<I = unknown> {
  readonly type: 'request';
  readonly id: number;
  readonly from: Address;
  readonly input: I;
}

/** A server's answer to a {@link Request}. */
export interface Reply<O = unknown> {
  readonly type: 'reply';
  readonly id: number;
  readonly output: O;
}

/** The same message object goes to every receiver, so a handler must not modify it. */
export type Handler = (message: never, from: Address) => void;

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
