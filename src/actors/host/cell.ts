import type { Clock, Timer } from '../../ports/clock.ts';
import { AssertionError, assert } from '../../util/assert.ts';
import type { Completion, Outcome } from '../../util/errors.ts';
import { Mailbox, type MailboxEntry } from './mailbox.ts';
import type {
  ActorContext,
  ActorRef,
  DeadLetter,
  SpawnOptions,
  TellResult,
  Terminated,
} from './system.ts';

interface ArmedTimer<M> {
  readonly timer: Timer;
  mailboxEntry: MailboxEntry<M> | null;
}

/** A `Cell` (the runtime's record of one actor) with any state type and message type. */
// biome-ignore lint/suspicious/noExplicitAny: cells of all types share one tree.
export type AnyCell = Cell<any, any>;

/** What a cell needs of the runtime. */
export interface CellRuntime {
  readonly clock: Clock;
  createWaker(cell: AnyCell): Waker;
  nextIncarnation(): number;
  isRunning(cell: AnyCell): boolean;
  countDeliveredMessage(): void;
  reportDeadLetter(letter: DeadLetter): void;
  spawnCell<S, M>(parent: AnyCell | null, options: SpawnOptions<S, M>): ActorRef<M>;
  run(cell: AnyCell, deliver: () => void): void;
  report(cell: AnyCell, error: unknown): void;
  stopCell(cell: AnyCell): void;
}

const NOT_STARTED: unique symbol = Symbol('not started');

const cellsByRef = new WeakMap<object, AnyCell>();

/** Returns the cell behind an actor reference that this runtime created. */
export function cellOf(ref: object): AnyCell {
  const cell = cellsByRef.get(ref);
  assert(cell !== undefined, 'a reference made by this kind of host');
  return cell;
}

/** One actor: its queue, state, children, timers and watchers. The runtime decides when it runs. */
export class Cell<S, M> implements ActorContext<M> {
  readonly self: ActorRef<M>;
  readonly parent: AnyCell | null;
  readonly name: string;
  readonly children: Map<string, AnyCell> = new Map();
  readonly waker: Waker;
  readonly mailbox: Mailbox<M>;
  /**
   * Set once the actor has been asked to stop. From then on `tell` refuses messages and returns
   * `dead`, although the actor may still be handling its current message.
   */
  isStopping = false;
  hasCrashed = false;
  termination: Terminated | null = null;

  readonly #runtime: CellRuntime;
  readonly #options: SpawnOptions<S, M>;
  readonly #timers = new Map<string, ArmedTimer<M>>();
  #watchers: { readonly cell: AnyCell; readonly toMessage: (terminated: Terminated) => unknown }[] =
    [];
  #pendingEffects: (() => void)[] = [];
  #state: S | typeof NOT_STARTED = NOT_STARTED;

  constructor(runtime: CellRuntime, parent: AnyCell | null, options: SpawnOptions<S, M>) {
    assert(/^[A-Za-z0-9._-]+$/.test(options.name), `an actor name, got "${options.name}"`);
    assert(options.mailboxLimit > 0, 'a mailbox limit above zero');
    this.#runtime = runtime;
    this.#options = options;
    this.parent = parent;
    this.name = options.name;
    this.mailbox = new Mailbox(options.mailboxLimit);
    this.self = {
      path: `${parent === null ? '' : parent.self.path}/${options.name}`,
      incarnation: runtime.nextIncarnation(),
      tell: (message) => this.tell(message),
    };
    cellsByRef.set(this.self, this);
    this.waker = runtime.createWaker(this);
  }

  tell(message: M): TellResult {
    if (this.isStopping) {
      this.#reportDeadLetter(message, 'dead');
      return 'dead';
    }
    if (!this.mailbox.offer(message)) {
      this.#reportDeadLetter(message, 'full');
      return 'full';
    }
    this.waker.wake();
    return 'accepted';
  }

  putReserved(message: M, timerId: string | null = null): MailboxEntry<M> | null {
    if (this.isStopping) {
      this.#reportDeadLetter(message, 'dead');
      return null;
    }
    const mailboxEntry = this.mailbox.putReserved(message, timerId);
    this.waker.wake();
    return mailboxEntry;
  }

  /** Delivers at most `limit` messages. Returns true if more are queued. */
  runTurn(limit: number): boolean {
    for (let count = 0; count < limit && !this.isStopping; count += 1) {
      const state = this.#state;
      if (state === NOT_STARTED) {
        this.#runtime.run(this, () => this.#store(this.#options.initialState(this)));
        continue;
      }
      const mailboxEntry = this.mailbox.take();
      if (mailboxEntry === null) return false;
      if (mailboxEntry.timerId !== null) this.#timers.delete(mailboxEntry.timerId);
      this.#runtime.countDeliveredMessage();
      this.#runtime.run(this, () =>
        this.#store(this.#options.behavior(state, mailboxEntry.message, this)),
      );
    }
    return !this.isStopping && this.mailbox.size > 0;
  }

  /**
   * Tears the actor down: cancels its timers, calls `onStop`, reports its queued messages as
   * undelivered and notifies its watchers. Its children have already been torn down.
   */
  end(): void {
    for (const armedTimer of this.#timers.values()) armedTimer.timer.cancel();
    this.#timers.clear();
    try {
      if (this.#state !== NOT_STARTED) this.#options.onStop?.(this.#state);
    } catch (error) {
      this.#runtime.report(this, error);
    }
    for (
      let mailboxEntry = this.mailbox.take();
      mailboxEntry !== null;
      mailboxEntry = this.mailbox.take()
    ) {
      this.#reportDeadLetter(mailboxEntry.message, 'stopped');
      this.#options.onUnread?.(mailboxEntry.message);
    }
    this.waker.remove();
    const terminated: Terminated = {
      path: this.self.path,
      incarnation: this.self.incarnation,
      reason: this.hasCrashed ? 'crashed' : 'stopped',
    };
    this.termination = terminated;
    const watchers = this.#watchers;
    this.#watchers = [];
    for (const { cell, toMessage } of watchers) {
      if (!cell.isStopping) cell.putReserved(toMessage(terminated));
    }
  }

  // ---- ActorContext: the operations that an actor may call while it handles a message ----

  nowUs(): number {
    return this.#runtime.clock.nowUs();
  }

  spawn<S2, M2>(options: SpawnOptions<S2, M2>): ActorRef<M2> {
    this.#assertInTurn('spawn');
    return this.#runtime.spawnCell(this, options);
  }

  stop(ref: ActorRef<never> | ActorRef<M>): void {
    this.#assertInTurn('stop');
    const cell = cellOf(ref);
    assert(cell === this || cell.parent === this, 'an actor stops itself or a child of its own');
    this.#runtime.stopCell(cell);
  }

  watch<M2>(ref: ActorRef<M2>, toMessage: (terminated: Terminated) => M): void {
    this.#assertInTurn('watch');
    const cell = cellOf(ref);
    if (cell.termination !== null) this.putReserved(toMessage(cell.termination));
    else cell.#watchers.push({ cell: this, toMessage });
  }

  completion<T>(toMessage: (outcome: Outcome<T>) => M): Completion<T> {
    let wasCalled = false;
    return (outcome) => {
      if (wasCalled) {
        const error = new AssertionError(`a completion of ${this.self.path} was called twice`);
        this.#runtime.report(this, error);
        return;
      }
      wasCalled = true;
      this.putReserved(toMessage(outcome));
    };
  }

  listener<T>(toMessage: (event: T) => M): (event: T) => TellResult {
    return (event) => this.tell(toMessage(event));
  }

  setTimer(id: string, atUs: number, message: M): void {
    this.#assertInTurn('setTimer');
    this.cancelTimer(id);
    const armedTimer: ArmedTimer<M> = {
      mailboxEntry: null,
      timer: this.#runtime.clock.setTimer(atUs, () => {
        if (this.#timers.get(id) !== armedTimer) return;
        armedTimer.mailboxEntry = this.putReserved(message, id);
      }),
    };
    this.#timers.set(id, armedTimer);
  }

  cancelTimer(id: string): void {
    const armedTimer = this.#timers.get(id);
    if (armedTimer === undefined) return;
    this.#timers.delete(id);
    armedTimer.timer.cancel();
    if (armedTimer.mailboxEntry !== null) this.mailbox.cancel(armedTimer.mailboxEntry);
  }

  effect(run: () => void): void {
    this.#assertInTurn('effect');
    this.#pendingEffects.push(run);
  }

  // -------------------------------------------------------------------------------------------------

  #store(state: S): void {
    const maybeThenable = state as { then?: unknown } | null | undefined;
    const isPromise =
      typeof maybeThenable === 'object' && typeof maybeThenable?.then === 'function';
    // The assertion's text is built only on failure, because this runs for every message.
    if (isPromise) {
      assert(
        false,
        `the behaviour of ${this.self.path} returned a promise; it must be synchronous`,
      );
    }
    this.#state = state;
    // An effect may add further effects, so the list is drained, not copied.
    for (
      let run = this.#pendingEffects.shift();
      run !== undefined;
      run = this.#pendingEffects.shift()
    )
      run();
  }

  #assertInTurn(what: string): void {
    if (this.#runtime.isRunning(this)) return;
    assert(false, `${what} is asked for inside a turn of ${this.self.path}`);
  }

  #reportDeadLetter(message: M, reason: DeadLetter['reason']): void {
    const { path, incarnation } = this.self;
    this.#runtime.reportDeadLetter({ path, incarnation, message, reason });
  }
}

/**
 * Schedules an actor to process its mailbox. This is the only part of the actor runtime that
 * differs between production (the nact library) and the simulator.
 */
export interface Waker {
  /** Schedules a call of the actor's `Cell.runTurn`. That call is never made synchronously. */
  wake(): void;
  /** Called once the actor has stopped, to release its scheduling resources. */
  remove(): void;
}
