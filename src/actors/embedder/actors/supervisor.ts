/** Keeps the mailbox of one of the embedder's actors, and restarts the actor after a crash. */
import { refusal } from '../../../protocols/messaging/refusal.ts';
import {
  QUEUE_BOUNDS_TEXT,
  QUEUE_BYTES_MAX,
  QUEUE_LENGTH_MAX,
} from '../../../protocols/messaging/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { Mailbox, type MailboxEntry } from '../../host/mailbox.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { handlerFailedError } from '../guarded.ts';
import { describeThrown } from './codec.ts';
import type { AnyActor } from './define.ts';
import { ActorInstance, type Delivery, type InstanceDependencies } from './instance.ts';
import type { Job, Scheduler } from './scheduler.ts';
import { StallWatch } from './stall-watch.ts';
import { type ActorTimer, ActorTimers } from './timers.ts';

export interface SupervisorDependencies extends Pick<EmbedderDependencies, 'node' | 'onException'> {
  readonly send: InstanceDependencies['send'];
  readonly restartTracker: InstanceDependencies['restartTracker'];
  /** Makes the delivery of a timer's message. */
  readonly createLocalDelivery: (payload: Uint8Array) => Delivery;
}

const RESTART_BACKOFF_MIN_US = 50_000;
const RESTART_BACKOFF_MAX_US = 5_000_000;
/** An actor that has run for this long is again restarted without a pause. */
const BACKOFF_RESET_AFTER_US = 10_000_000;
/** More than all messages and all live timers together. */
const MAILBOX_COMPACTION_THRESHOLD = 3 * QUEUE_LENGTH_MAX;

const MAILBOX_FULL_REFUSAL = refusal(
  'ERR_DWCP_LIMIT',
  `its mailbox is full (${QUEUE_BOUNDS_TEXT})`,
);
const CRASH_HINT = 'It restarts from initialState. The exception is the cause of this error.';
const SELF_ASK_HINT = 'An actor that awaits an ask to itself always times out: use send instead.';

export class Supervisor implements Job {
  readonly #definition: AnyActor;
  readonly #scheduler: Scheduler;
  readonly #mailbox = new Mailbox<Delivery | ActorTimer>(QUEUE_LENGTH_MAX);
  readonly #timers: ActorTimers;
  readonly #stallWatch: StallWatch;
  #mailboxBytes = 0;
  /** Null until the node has started, and once it stops. */
  #dependencies: SupervisorDependencies | null = null;
  #instance: ActorInstance | null = null;
  #isAwaitingRestart = false;
  #nextBackoffUs = 0;

  constructor(
    definition: AnyActor,
    scheduler: Scheduler,
    host: string,
    report: (error: DwcpError) => void,
  ) {
    this.#definition = definition;
    this.#scheduler = scheduler;
    this.#stallWatch = new StallWatch({ actor: definition.name, host, scheduler, report });
    this.#timers = new ActorTimers(definition, scheduler, (timer) => {
      if (this.#mailbox.size >= MAILBOX_COMPACTION_THRESHOLD) this.#dropEndedTimers();
      this.#mailbox.putReserved(timer);
      scheduler.schedule(this);
    });
  }

  start(dependencies: SupervisorDependencies): void {
    this.#dependencies = dependencies;
    this.#scheduler.schedule(this);
  }

  /** Does not wait for the actor's promise, which may never settle. */
  stop(): void {
    this.#dependencies = null;
    this.#stallWatch.onActorUnblocked();
    this.#instance?.end();
    this.#instance?.fireAbortSignal();
  }

  deliver(delivery: Delivery): void {
    const bytes = this.#mailboxBytes + delivery.payload.length;
    if (bytes > QUEUE_BYTES_MAX || !this.#mailbox.offer(delivery))
      return delivery.answer(MAILBOX_FULL_REFUSAL);
    this.#mailboxBytes = bytes;
    this.#scheduler.schedule(this);
  }

  runOnce(): boolean {
    if (this.#dependencies === null || this.#isAwaitingRestart) return false;
    if (this.#instance === null) {
      this.#startInstance(this.#dependencies);
    } else if (!this.#instance.isAwaitingNextState) {
      const delivery = this.#takeNextDelivery(this.#dependencies);
      if (delivery !== null && delivery.admit?.() !== false) this.#instance.handle(delivery);
    }
    if (this.#mailbox.size === 0 || this.#dependencies === null) return false;
    if (this.#instance?.isAwaitingNextState !== true) return true;
    this.#stallWatch.onBlocked();
    return false;
  }

  #takeNextDelivery({ createLocalDelivery }: SupervisorDependencies): Delivery | null {
    const next = this.#mailbox.take()?.message;
    if (next === undefined) return null;
    if ('id' in next) {
      const payload = this.#timers.take(next);
      return payload === null ? null : createLocalDelivery(payload);
    }
    this.#mailboxBytes -= next.payload.length;
    return next;
  }

  /** While the actor awaits, its callbacks may replace due timers without end. */
  #dropEndedTimers(): void {
    for (let remaining = this.#mailbox.size; remaining > 0; remaining -= 1) {
      const { message, reserved } = this.#mailbox.take() as MailboxEntry<Delivery | ActorTimer>;
      if (!reserved) this.#mailbox.offer(message);
      else if (message.payload !== null) this.#mailbox.putReserved(message);
    }
  }

  #startInstance(dependencies: SupervisorDependencies): void {
    this.#scheduler.setTimer(this.#restartTimerId, BACKOFF_RESET_AFTER_US, () => {
      if (this.#instance === instance) this.#nextBackoffUs = 0;
    });
    const instance: ActorInstance = new ActorInstance({
      definition: this.#definition,
      node: dependencies.node,
      timers: this.#timers,
      send: dependencies.send,
      isStopped: () => this.#scheduler.isStopped,
      restartTracker: dependencies.restartTracker,
      onNextStateResolved: () => {
        this.#stallWatch.onActorUnblocked();
        if (this.#mailbox.size > 0) this.#scheduler.schedule(this);
      },
      onCrash: (thrown) => this.#crash(dependencies, instance, thrown),
      onAbortListenerThrew: (thrown) => {
        const listener = `an abort listener of actor "${instance.actor}" on ${dependencies.node.id}`;
        dependencies.onException(handlerFailedError(listener, thrown));
      },
    });
    this.#instance = instance;
    instance.start();
  }

  #crash(dependencies: SupervisorDependencies, instance: ActorInstance, thrown: unknown): void {
    const text = describeThrown(thrown);
    const crashRefusal = refusal('ERR_DWCP_HANDLER_FAILED', `the actor crashed: ${text}`);
    instance.end();
    dependencies.restartTracker.recordCrash(instance, text);
    instance.refuseUnanswered(crashRefusal);
    this.#instance = null;
    this.#stallWatch.onActorUnblocked();
    this.#timers.cancelAll();
    let hadLocalAsk = false;
    // These messages were meant for the state that has just been lost.
    while (this.#mailbox.size > 0) {
      const delivery = this.#takeNextDelivery(dependencies);
      delivery?.answer(crashRefusal);
      hadLocalAsk ||= delivery?.isAsk === true && delivery.from === dependencies.node.id;
    }
    this.#restartLater();
    const what = `actor "${this.#definition.name}" on ${dependencies.node.id} crashed: ${text}`;
    const mayHaveAskedItself = instance.isAwaitingNextState && hadLocalAsk && isTimeout(thrown);
    const hint = mayHaveAskedItself ? `${CRASH_HINT} ${SELF_ASK_HINT}` : CRASH_HINT;
    dependencies.onException(
      new DwcpError('ERR_DWCP_HANDLER_FAILED', what, { cause: thrown, hint }),
    );
    instance.fireAbortSignal();
  }

  #restartLater(): void {
    const backoffUs = this.#nextBackoffUs;
    this.#nextBackoffUs = Math.min(
      RESTART_BACKOFF_MAX_US,
      Math.max(RESTART_BACKOFF_MIN_US, 2 * backoffUs),
    );
    this.#isAwaitingRestart = true;
    this.#scheduler.setTimer(this.#restartTimerId, backoffUs, () => {
      this.#isAwaitingRestart = false;
      this.#scheduler.schedule(this);
    });
  }

  get #restartTimerId(): string {
    return `restart ${this.#definition.name}`;
  }
}

function isTimeout(thrown: unknown): boolean {
  return thrown instanceof DwcpError && thrown.code === 'ERR_DWCP_TIMEOUT';
}
