/** One of the embedder's actors, from `initialState` until it crashes. */
import type { ActorTools, DwcpNode } from '../../../api.ts';
import { type Refusal, refusal } from '../../../protocols/messaging/refusal.ts';
import type { Answer } from '../../../protocols/messaging/types.ts';
import { QUEUE_LENGTH_MAX } from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { decode, encode } from './codec.ts';
import type { AnyActor } from './define.ts';
import type { ActorTimers } from './timers.ts';

/** A message on its way to an actor. */
export interface Delivery {
  readonly from: string;
  readonly payload: Uint8Array;
  readonly isAsk: boolean;
  /** Called at most once. A tell is answered only with a refusal. */
  readonly answer: (answer: Answer) => void;
  /** Call it just before the handler. If it returns false, it has refused the message. */
  readonly admit?: () => boolean;
}

export interface InstanceParts {
  readonly definition: AnyActor;
  readonly node: DwcpNode;
  readonly timers: ActorTimers;
  readonly send: (host: string, message: unknown) => void;
  readonly isStopped: () => boolean;
  /** Must call `end`. */
  readonly onCrash: (thrown: unknown) => void;
}

const NO_CONTENT = new Uint8Array();

export class Instance {
  readonly #parts: InstanceParts;
  readonly #tools: ActorTools<unknown>;
  /** The asks that the behavior has seen and not answered, oldest first. */
  readonly #unanswered = new Set<Delivery>();
  #state: unknown;
  #isRunning = false;
  #hasEnded = false;

  constructor(parts: InstanceParts) {
    const { node, timers, send } = parts;
    this.#parts = parts;
    this.#tools = {
      node,
      send: (host, message) => this.#use(() => send(host, message)),
      setTimer: (id, delayMs, message) => this.#use(() => timers.set(id, delayMs, message)),
      cancelTimer: (id) => this.#use(() => timers.cancel(id)),
    };
  }

  start(): void {
    this.#run('initialState', () => this.#parts.definition.initialState({ ...this.#tools }));
  }

  handle(delivery: Delivery): void {
    const { definition } = this.#parts;
    const decoded = decode(definition.message, delivery.payload);
    if ('problem' in decoded) {
      delivery.answer(refusal('ERR_DWCP_PROTOCOL', `it cannot be decoded: ${decoded.problem}`));
      return;
    }
    if (delivery.isAsk) this.#await(delivery);
    const reply = (value: unknown): void => this.#use(() => this.#reply(delivery, value));
    const context = { ...this.#tools, from: delivery.from, reply };
    this.#run('behavior', () => definition.behavior(this.#state, decoded.value, context));
  }

  /** Refuses the unanswered asks, and makes this instance's tools do nothing. */
  end(cause: Refusal): void {
    this.#hasEnded = true;
    for (const delivery of this.#unanswered) this.#answer(delivery, cause);
  }

  #run(what: string, code: () => unknown): void {
    this.#isRunning = true;
    try {
      const state = code();
      if (typeof (state as PromiseLike<unknown> | undefined)?.then === 'function') {
        // Its rejection would otherwise end the process.
        Promise.resolve(state).catch(() => {});
        throw new Error(`${what} returned a promise, but it must be synchronous`);
      }
      this.#state = state;
    } catch (thrown) {
      this.#parts.onCrash(thrown);
    } finally {
      this.#isRunning = false;
    }
  }

  /**
   * Runs a tool. After the behavior has returned, nobody would catch what the tool throws, so that
   * crashes the actor instead.
   */
  #use(tool: () => void): void {
    if (this.#hasEnded || this.#parts.isStopped()) return;
    try {
      tool();
    } catch (thrown) {
      if (this.#isRunning) throw thrown;
      this.#parts.onCrash(thrown);
    }
  }

  #await(delivery: Delivery): void {
    this.#unanswered.add(delivery);
    if (this.#unanswered.size <= QUEUE_LENGTH_MAX) return;
    const [oldest] = this.#unanswered;
    const why = `the actor has left it and ${QUEUE_LENGTH_MAX} later asks unanswered`;
    this.#answer(oldest as Delivery, refusal('ERR_DWCP_LIMIT', why));
  }

  #reply(delivery: Delivery, value: unknown): void {
    const { reply: type } = this.#parts.definition;
    if (!this.#unanswered.has(delivery)) return;
    try {
      this.#answer(delivery, type === undefined ? NO_CONTENT : encode(type, value, 'the reply'));
    } catch (error) {
      // The size of a reply depends on the data, so it is no reason to discard the actor's state.
      if (!(error instanceof DwcpError && error.code === 'ERR_DWCP_LIMIT')) throw error;
      this.#answer(delivery, refusal(error.code, error.message));
    }
  }

  #answer(delivery: Delivery, answer: Answer): void {
    if (this.#unanswered.delete(delivery)) delivery.answer(answer);
  }
}
