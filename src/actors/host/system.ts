/**
 * The actor interface, independent of the scheduler. It has two implementations: one on the nact
 * library for production (`nact-host.ts`), and one in the simulator. The same test suite checks
 * both.
 */
import type { Completion, Outcome } from '../../util/errors.ts';

/**
 * An actor's message handler, which returns the actor's next state. It must be synchronous: a
 * returned promise is an assertion failure. It runs to completion, and never inside the `tell` that
 * sent the message. The new state is stored first, and then the callbacks passed to
 * `context.effect` run.
 */
export type Behavior<S, M> = (state: S, message: M, context: ActorContext<M>) => S;

/**
 * The result of sending a message: queued, refused because the mailbox is `full`, or refused
 * because the actor has stopped (`dead`). The sender must handle both refusals.
 */
export type TellResult = 'accepted' | 'full' | 'dead';

/** The address of an actor on the same host. */
export interface ActorRef<M> {
  /** The actor's position in the actor tree, such as `/node/link-b/stream-3`. */
  readonly path: string;
  /**
   * Distinguishes this actor from earlier actors that had the same path. A message sent to an
   * earlier one is not delivered, and is counted as a dead letter.
   */
  readonly incarnation: number;
  tell(message: M): TellResult;
}

/** An actor with state `S` that takes messages `M`. */
export interface SpawnOptions<S, M> {
  readonly name: string;
  readonly behavior: Behavior<S, M>;
  readonly initialState: (context: ActorContext<M>) => S;
  /**
   * The maximum number of queued messages sent with `tell`. Results of the actor's own requests,
   * timer messages and termination notices do not count, and are never refused.
   */
  readonly mailboxLimit: number;
  /** Runs once when the actor stops, whatever the reason, after its children stopped. */
  readonly onStop?: (state: S) => void;
  /** Runs after `onStop` for each message left in the mailbox, so that a request can be refused. */
  readonly onUnread?: (message: M) => void;
}

/** What an actor can do while it starts or handles a message. */
export interface ActorContext<M> {
  readonly self: ActorRef<M>;
  nowUs(): number;
  spawn<S2, M2>(options: SpawnOptions<S2, M2>): ActorRef<M2>;
  /** Stops this actor or a child, descendants first. Queued messages become dead letters. */
  stop(ref: ActorRef<never> | ActorRef<M>): void;
  /** Queues one message when `ref` has terminated. A full mailbox never refuses that message. */
  watch<M2>(ref: ActorRef<M2>, toMessage: (terminated: Terminated) => M): void;
  /**
   * Returns a callback for the result of one asynchronous operation. The callback turns the result
   * into a message to this actor, which is accepted even when the mailbox is full.
   */
  completion<T>(toMessage: (outcome: Outcome<T>) => M): Completion<T>;
  /**
   * Returns a callback for repeated events. The callback sends each event to this actor as an
   * ordinary message, which is refused if the mailbox is full.
   */
  listener<T>(toMessage: (event: T) => M): (event: T) => TellResult;
  /**
   * Delivers `message` to this actor at time `atUs`, replacing any timer with the same id. A
   * cancelled or replaced timer is never delivered, even if its message is already queued.
   */
  setTimer(id: string, atUs: number, message: M): void;
  cancelTimer(id: string): void;
  /** Defers `run` until the current message handler has returned and its new state is stored. */
  effect(run: () => void): void;
}

/** Tells a watcher that an actor has ended. */
export interface Terminated {
  readonly path: string;
  readonly incarnation: number;
  readonly reason: 'stopped' | 'crashed';
}

export interface DeadLetter {
  readonly path: string;
  readonly incarnation: number;
  readonly message: unknown;
  readonly reason: 'full' | 'dead' | 'stopped';
}

export interface ActorHost {
  /** Spawns a top-level actor, which has no parent. */
  spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M>;
  stop<M>(ref: ActorRef<M>): void;
  counters(): ActorHostCounters;
  /** Stops every actor; calls `done` when nothing runs and no timer is armed. Idempotent. */
  shutdown(done: () => void): void;
}

export interface ActorHostCounters {
  readonly actors: number;
  readonly messages: number;
  readonly deadLetters: number;
  readonly queued: number;
}

/** Something that can spawn actors: an actor host (at the root) or an actor's context. */
export interface Spawner {
  spawn<S, M>(options: SpawnOptions<S, M>): ActorRef<M>;
}
