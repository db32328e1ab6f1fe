/** Keeps the mailbox of one of the embedder's actors, and restarts the actor after a crash. */
import { refusal } from '../../../protocols/messaging/refusal.ts';
import {
  QUEUE_BOUNDS,
  QUEUE_BYTES_MAX,
  QUEUE_LENGTH_MAX,
} from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type Letter, Mailbox } from '../../host/mailbox.ts';
import { handlerFailed } from '../guarded.ts';
import type { EmbedderParts } from '../parts.ts';
import { textOf } from './codec.ts';
import type { AnyActor } from './define.ts';
import { type Delivery, Instance, type InstanceParts } from './instance.ts';
import type { Job, Scheduler } from './scheduler.ts';
import { StallWatch } from './stall-watch.ts';
import { type ActorTimer, ActorTimers } from './timers.ts';

export interface SupervisorParts extends Pick<EmbedderParts, 'node' | 'onException'> {
  readonly send: InstanceParts['send'];
  readonly succession: InstanceParts['succession'];
  /** Makes the delivery of a timer's message. */
  readonly fromSelf: (payload: Uint8Array) => Delivery;
}

const FIRST_PAUSE_US = 50_000;
const LONGEST_PAUSE_US = 5_000_000;
/** An actor that has run for this long is again restarted without a pause. */
const STABLE_US = 10_000_000;
/** More than all messages and all live timers together. */
const CROWDED = 3 * QUEUE_LENGTH_MAX;

const FULL = refusal('ERR_DWCP_LIMIT', `its mailbox is full (${QUEUE_BOUNDS})`);
const CRASH_HINT = 'It restarts from initialState. The exception is the cause of this error.';
const SELF_ASK_HINT = 'An actor that awaits an ask to itself always times out: use send instead.';

export class Supervisor implements Job {
  readonly #definition: AnyActor;
  readonly #scheduler: Scheduler;
  readonly #mailbox = new Mailbox<Delivery | ActorTimer>(QUEUE_LENGTH_MAX);
  readonly #timers: ActorTimers;
  readonly #stalls: StallWatch;
  #mailboxBytes = 0;
  /** Null until the node has started, and once it stops. */
  #parts: SupervisorParts | null = null;
  #instance: Instance | null = null;
  #isPaused = false;
  #nextPauseUs = 0;

  constructor(
    definition: AnyActor,
    scheduler: Scheduler,
    host: string,
    report: (error: DwcpError) => void,
  ) {
    this.#definition = definition;
    this.#scheduler = scheduler;
    this.#stalls = new StallWatch({ actor: definition.name, host, scheduler, report });
    this.#timers = new ActorTimers(definition, scheduler, (timer) => {
      if (this.#mailbox.size >= CROWDED) this.#dropEndedTimers();
      this.#mailbox.putReserved(timer);
      scheduler.schedule(this);
    });
  }

  start(parts: SupervisorParts): void {
    this.#parts = parts;
    this.#scheduler.schedule(this);
  }

  /** Does not wait for the actor's promise, which may never settle. */
  stop(): void {
    this.#parts = null;
    this.#stalls.released();
    this.#instance?.end();
    this.#instance?.abortSignal();
  }

  deliver(delivery: Delivery): void {
    const bytes = this.#mailboxBytes + delivery.payload.length;
    if (bytes > QUEUE_BYTES_MAX || !this.#mailbox.offer(delivery)) return delivery.answer(FULL);
    this.#mailboxBytes = bytes;
    this.#scheduler.schedule(this);
  }

  runOnce(): boolean {
    if (this.#parts === null || this.#isPaused) return false;
    if (this.#instance === null) {
      this.#startInstance(this.#parts);
    } else if (!this.#instance.isAwaiting) {
      const delivery = this.#take(this.#parts);
      if (delivery !== null && delivery.admit?.() !== false) this.#instance.handle(delivery);
    }
    if (this.#mailbox.size === 0 || this.#parts === null) return false;
    if (this.#instance?.isAwaiting !== true) return true;
    this.#stalls.blocked();
    return false;
  }

  #take({ fromSelf }: SupervisorParts): Delivery | null {
    const next = this.#mailbox.take()?.message;
    if (next === undefined) return null;
    if ('id' in next) {
      const payload = this.#timers.take(next);
      return payload === null ? null : fromSelf(payload);
    }
    this.#mailboxBytes -= next.payload.length;
    return next;
  }

  /** While the actor awaits, its callbacks may replace due timers without end. */
  #dropEndedTimers(): void {
    for (let left = this.#mailbox.size; left > 0; left -= 1) {
      const { message, reserved } = this.#mailbox.take() as Letter<Delivery | ActorTimer>;
      if (!reserved) this.#mailbox.offer(message);
      else if (message.payload !== null) this.#mailbox.putReserved(message);
    }
  }

  #startInstance(parts: SupervisorParts): void {
    this.#scheduler.setTimer(this.#timerId, STABLE_US, () => {
      if (this.#instance === instance) this.#nextPauseUs = 0;
    });
    const instance: Instance = new Instance({
      definition: this.#definition,
      node: parts.node,
      timers: this.#timers,
      send: parts.send,
      isStopped: () => this.#scheduler.isStopped,
      succession: parts.succession,
      onResolved: () => {
        this.#stalls.released();
        if (this.#mailbox.size > 0) this.#scheduler.schedule(this);
      },
      onCrash: (thrown) => this.#crash(parts, instance, thrown),
      onAbortListenerThrew: (thrown) => {
        const listener = `an abort listener of actor "${instance.actor}" on ${parts.node.id}`;
        parts.onException(handlerFailed(listener, thrown));
      },
    });
    this.#instance = instance;
    instance.start();
  }

  #crash(parts: SupervisorParts, instance: Instance, thrown: unknown): void {
    const text = textOf(thrown);
    const crashed = refusal('ERR_DWCP_HANDLER_FAILED', `the actor crashed: ${text}`);
    instance.end();
    parts.succession.crashed(instance, text);
    instance.refuseUnanswered(crashed);
    this.#instance = null;
    this.#stalls.released();
    this.#timers.cancelAll();
    let hadLocalAsk = false;
    // These messages were meant for the state that has just been lost.
    while (this.#mailbox.size > 0) {
      const delivery = this.#take(parts);
      delivery?.answer(crashed);
      hadLocalAsk ||= delivery?.isAsk === true && delivery.from === parts.node.id;
    }
    this.#restartLater();
    const what = `actor "${this.#definition.name}" on ${parts.node.id} crashed: ${text}`;
    const mayHaveAskedItself = instance.isAwaiting && hadLocalAsk && isTimeout(thrown);
    const hint = mayHaveAskedItself ? `${CRASH_HINT} ${SELF_ASK_HINT}` : CRASH_HINT;
    parts.onException(new DwcpError('ERR_DWCP_HANDLER_FAILED', what, { cause: thrown, hint }));
    instance.abortSignal();
  }

  #restartLater(): void {
    const pauseUs = this.#nextPauseUs;
    this.#nextPauseUs = Math.min(LONGEST_PAUSE_US, Math.max(FIRST_PAUSE_US, 2 * pauseUs));
    this.#isPaused = true;
    this.#scheduler.setTimer(this.#timerId, pauseUs, () => {
      this.#isPaused = false;
      this.#scheduler.schedule(this);
    });
  }

  get #timerId(): string {
    return `restart ${this.#definition.name}`;
  }
}

function isTimeout(thrown: unknown): boolean {
  return thrown instanceof DwcpError && thrown.code === 'ERR_DWCP_TIMEOUT';
}
