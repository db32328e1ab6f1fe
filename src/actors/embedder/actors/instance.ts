/** One of the embedder's actors, from `initialState` until it crashes or its node stops. */

import type { DwcpNode } from '../../../api/node.ts';
import type { ActorTools } from '../../../api.ts';
import { type Refusal, refusal } from '../../../protocols/messaging/refusal.ts';
import type { ReplyOrRefusal } from '../../../protocols/messaging/types.ts';
import { QUEUE_LENGTH_MAX } from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { guardedAbortController } from '../guarded-signal.ts';
import type { ActorRestartTracker, CallingActorInstance } from '../restart-tracker.ts';
import { decode, encode } from './codec.ts';
import type { AnyActor } from './define.ts';
import type { ActorTimers } from './timers.ts';

/** A message on its way to an actor. */
export interface Delivery {
  readonly from: string;
  readonly payload: Uint8Array;
  readonly isAsk: boolean;
  /** Called at most once. A tell is answered only with a refusal. */
  readonly answer: (answer: ReplyOrRefusal) => void;
  /** Call it just before the handler. If it returns false, it has refused the message. */
  readonly admit?: () => boolean;
}

export interface InstanceDependencies {
  readonly definition: AnyActor;
  readonly node: DwcpNode;
  readonly timers: ActorTimers;
  readonly send: (host: string, message: unknown) => void;
  readonly restartTracker: ActorRestartTracker;
  readonly isStopped: () => boolean;
  /** The promise that `isAwaitingNextState` stood for has resolved. */
  readonly onNextStateResolved: () => void;
  /** Must call `end`. */
  readonly onCrash: (thrown: unknown) => void;
  readonly onAbortListenerThrew: (thrown: unknown) => void;
}

const EMPTY_REPLY = new Uint8Array();

export class ActorInstance implements CallingActorInstance {
  readonly actor: string;
  readonly #dependencies: InstanceDependencies;
  readonly #abortController: AbortController;
  readonly #tools: ActorTools<unknown>;
  /** The asks that the behavior has seen and not answered, oldest first. */
  readonly #unansweredAsks = new Set<Delivery>();
  #state: unknown;
  #isAwaitingNextState = false;
  #hasEnded = false;

  constructor(dependencies: InstanceDependencies) {
    const { node, timers, send } = dependencies;
    this.#dependencies = dependencies;
    this.actor = dependencies.definition.name;
    this.#abortController = guardedAbortController(dependencies.onAbortListenerThrew);
    this.#tools = {
      node,
      signal: this.#abortController.signal,
      send: (host, message) => this.#runActorTool(() => send(host, message)),
      setTimer: (id, delayMs, message) =>
        this.#runActorTool(() => timers.set(id, delayMs, message)),
      cancelTimer: (id) => this.#runActorTool(() => timers.cancel(id)),
    };
  }

  /** The next state is still a promise, so no message may be handled. */
  get isAwaitingNextState(): boolean {
    return this.#isAwaitingNextState;
  }

  get hasEnded(): boolean {
    return this.#hasEnded || this.#dependencies.isStopped();
  }

  start(): void {
    this.#dependencies.restartTracker.removeBackgroundCaller(this);
    this.#run(() => this.#dependencies.definition.initialState({ ...this.#tools }));
  }

  handle(delivery: Delivery): void {
    const { definition } = this.#dependencies;
    const decoded = decode(definition.message, delivery.payload);
    if ('problem' in decoded) {
      delivery.answer(refusal('ERR_DWCP_PROTOCOL', `it cannot be decoded: ${decoded.problem}`));
      return;
    }
    if (delivery.isAsk) this.#trackUnanswered(delivery);
    const reply = (value: unknown): void => this.#runActorTool(() => this.#reply(delivery, value));
    const context = { ...this.#tools, from: delivery.from, reply };
    this.#run(() => definition.behavior(this.#state, decoded.value, context));
  }

  /** Makes this instance's tools and its pending promise do nothing. */
  end(): void {
    this.#hasEnded = true;
    this.#dependencies.restartTracker.addBackgroundCaller(this);
  }

  refuseUnanswered(cause: Refusal): void {
    for (const delivery of this.#unansweredAsks) this.#answer(delivery, cause);
  }

  /** Runs the embedder's listeners, so call it when everything else is in order. */
  fireAbortSignal(): void {
    this.#abortController.abort();
  }

  #run(code: () => unknown): void {
    try {
      const state = this.#dependencies.restartTracker.run(this, code);
      if (isThenable(state)) this.#awaitNextState(state);
      else this.#setState(state);
    } catch (thrown) {
      this.#crash(thrown);
    }
  }

  #setState(state: unknown): void {
    this.#state = state;
    if (!this.hasEnded) this.#dependencies.restartTracker.started(this);
  }

  #awaitNextState(next: PromiseLike<unknown>): void {
    const { restartTracker, onNextStateResolved } = this.#dependencies;
    this.#isAwaitingNextState = true;
    restartTracker.addBackgroundCaller(this);
    const onStateResolved = (state: unknown): void => {
      if (this.hasEnded) return;
      this.#setState(state);
      this.#isAwaitingNextState = false;
      restartTracker.removeBackgroundCaller(this);
      onNextStateResolved();
    };
    Promise.resolve(next).then(onStateResolved, (thrown) => this.#crash(thrown));
  }

  #crash(thrown: unknown): void {
    if (!this.hasEnded) this.#dependencies.onCrash(thrown);
  }

  /**
   * Runs a tool. Once the behavior has returned or awaited, the caller may be a callback in which
   * nobody would catch what the tool throws, so that crashes the actor instead.
   */
  #runActorTool(contextCall: () => void): void {
    if (this.hasEnded) return;
    try {
      contextCall();
    } catch (thrown) {
      if (this.#dependencies.restartTracker.isRunning(this)) throw thrown;
      this.#crash(thrown);
    }
  }

  #trackUnanswered(delivery: Delivery): void {
    this.#unansweredAsks.add(delivery);
    if (this.#unansweredAsks.size <= QUEUE_LENGTH_MAX) return;
    const [oldest] = this.#unansweredAsks;
    const why = `the actor has left it and ${QUEUE_LENGTH_MAX} later asks unanswered`;
    this.#answer(oldest as Delivery, refusal('ERR_DWCP_LIMIT', why));
  }

  #reply(delivery: Delivery, value: unknown): void {
    const { reply: type } = this.#dependencies.definition;
    if (!this.#unansweredAsks.has(delivery)) return;
    try {
      this.#answer(delivery, type === undefined ? EMPTY_REPLY : encode(type, value, 'the reply'));
    } catch (error) {
      // The size of a reply depends on the data, so it is no reason to discard the actor's state.
      if (!(error instanceof DwcpError && error.code === 'ERR_DWCP_LIMIT')) throw error;
      this.#answer(delivery, refusal(error.code, error.message, true));
    }
  }

  #answer(delivery: Delivery, answer: ReplyOrRefusal): void {
    if (this.#unansweredAsks.delete(delivery)) delivery.answer(answer);
  }
}

function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as PromiseLike<unknown> | undefined)?.then === 'function';
}
