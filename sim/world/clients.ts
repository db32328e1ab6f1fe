import type { Operation } from '../checkers/operation.ts';
import type { Address } from '../models/network.ts';
import type { LabelledStream } from './decisions.ts';
import type { Reply, Request } from './requests.ts';
import type { SimHost, World } from './world.ts';

/** The load that the clients generate. */
export interface Workload {
  readonly clients: number;
  /** The number of operations of all clients together. */
  readonly operations: number;
  /**
   * The pause between an answer and the client's next call. Half of the pauses are close to the
   * minimum.
   */
  readonly thinkMinUs: number;
  readonly thinkMaxUs: number;
  /** After this time without an answer, an operation's outcome counts as unknown. */
  readonly timeoutUs: number;
}

/** What a scenario's clients request, and from whom. */
export interface ClientRules<I> {
  /** Draws the next input. `serial` is different for every operation of the run. */
  readonly next: (random: LabelledStream, serial: number, world: World) => I;
  /** The server's address: `host-1/replica`. The server gets a {@link Request} and answers with `host.reply`. */
  readonly to?: (random: LabelledStream, world: World, input: I) => Address;
  /**
   * The alternative to `to`, for clients with their own protocol. Call `done` at most once, and not
   * at all if the outcome is unknown. `node` is the client's machine, which never crashes.
   */
  readonly perform?: (node: SimHost, call: ClientCall<I>, done: (output: unknown) => void) => void;
}

/** One operation that a client should perform. */
export interface ClientCall<I> {
  /** Different for every operation of a run, from 1. */
  readonly id: number;
  readonly input: I;
}

/**
 * Drives the clients and records their history for the checkers. Each client has one open operation
 * at a time. An operation that times out keeps an unknown outcome, so it stays open, and its client
 * continues under a new id.
 */
export class Clients<I, O> {
  readonly history: Operation<I, O | undefined>[] = [];
  readonly #workload: Workload;
  readonly #rules: ClientRules<I>;
  readonly #world: World;
  #serial = 0;
  #names = 0;
  #requests = 0;
  #open = 0;
  #limit: number;
  /** Clients that are waiting because the operation limit was reached. */
  readonly #idle: (() => void)[] = [];
  /** The count of answered operations, which is a client's measure of progress. */
  answered = 0;

  constructor(world: World, workload: Workload, rules: ClientRules<I>) {
    this.#world = world;
    this.#workload = workload;
    this.#rules = rules;
    this.#names = workload.clients;
    this.#limit = workload.operations;
  }

  /** Allows more operations after the faults are healed, and resumes idle clients. */
  extend(perClient: number): void {
    this.#limit = Math.max(this.#limit, this.#serial) + perClient * this.#workload.clients;
    for (const wake of this.#idle.splice(0)) wake();
  }

  /** Stops the clients from starting further operations. */
  dismiss(): void {
    this.#limit = this.#serial;
  }

  start(): void {
    const clients = this.#world.nodes.slice(this.#world.hosts.length);
    for (const [index, node] of clients.entries()) this.#startOne(node, index);
  }

  /** True once every operation has been issued, and has been answered or has timed out. */
  get finished(): boolean {
    return this.#serial >= this.#limit && this.#open === 0;
  }

  #startOne(node: SimHost, name: number): void {
    const random = node.random('client');
    const { thinkMinUs, thinkMaxUs, timeoutUs } = this.#workload;
    let client = name;
    /** The client's open call, with the function that completes it. */
    let waiting: { readonly id: number; readonly answer: (output: O) => void } | null = null;
    const think = (): void => {
      // Short pauses create bursts, because many bugs need back-to-back operations.
      const maxUs = random.below(2) === 0 ? Math.min(thinkMaxUs, 2 * thinkMinUs) : thinkMaxUs;
      node.after(random.between(thinkMinUs, maxUs), 'think', call);
    };
    const call = (): void => {
      if (this.#serial >= this.#limit) {
        this.#idle.push(think);
        return;
      }
      const input = this.#rules.next(random, this.#serial, this.#world);
      this.#serial += 1;
      this.#requests += 1;
      this.#open += 1;
      const id = this.#requests;
      const index = this.history.length;
      const asked = client;
      const callUs = this.#world.nowUs;
      this.history.push({ client, callUs, returnUs: null, input, output: undefined });
      const timer = node.after(timeoutUs, 'client-timeout', () => {
        waiting = null;
        this.#open -= 1;
        this.#world.sometimes('an operation timed out');
        client = this.#names;
        this.#names += 1;
        think();
      });
      const answer = (output: O): void => {
        if (waiting?.id !== id) return;
        waiting = null;
        timer.cancelled = true;
        const returnUs = this.#world.nowUs;
        this.history[index] = { client: asked, callUs, returnUs, input, output };
        this.answered += 1;
        this.#open -= 1;
        think();
      };
      waiting = { id, answer };
      const { perform, to } = this.#rules;
      if (perform !== undefined) {
        perform(node, { id, input }, answer as (output: unknown) => void);
      } else if (to !== undefined) {
        const request: Request<I> = { type: 'request', id, from: `${node.name}/client`, input };
        node.send(to(random, this.#world, input), request);
      }
    };
    node.on<Reply<O>>('client', (reply) => {
      if (waiting?.id === reply.id) waiting.answer(reply.output);
    });
    think();
  }
}
