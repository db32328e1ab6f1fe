/**
 * The actor interface, independent of the scheduler. Two hosts implement the interface: nact in
 * production (`nact-host.ts`) and the simulator's scheduler. One contract suite tests both.
 */
import type { Completion, Outcome } from '../../util/errors.ts';

/**
 * Synchronous: a returned promise is an assertion failure. Runs to completion, never inside the
 * `tell` that caused it. State is stored first, then the effects asked for by `context.effect` run.
 */
export type Behavior<S, M> = (state: S, message: M, context: ActorContext<M>) => S;

/** The sender must handle `full` and `dead`; each message type documents how. */
export type TellResult = 'accepted' | 'full' | 'dead';

export interface ActorRef<M> {
  /** `/node/link-b/stream-3` */
  readonly path: string;
  /**
   * Distinguishes actors with the same path. A message to an earlier incarnation is a dead letter.
   */
  readonly incarnation: number;
  tell(message: M): TellResult;
}

export interface SpawnOptions<S, M> {
  readonly name: string;
  readonly behavior: Behavior<S, M>;
  readonly initialState: (context: ActorContext<M>) => S;
  /** The most ordinary messages that may wait. Completions, timers and terminated do not count. */
  readonly mailboxLimit: number;
  /** Runs once when the actor stops, whatever the reason, after its children stopped. */
  readonly onStop?: (state: S) => void;
}

export interface ActorContext<M> {
  readonly self: ActorRef<M>;
  nowUs(): number;
  spawn<S2, M2>(options: SpawnOptions<S2, M2>): ActorRef<M2>;
  /** Stops this actor or a child, descendants first. Queued messages become dead letters. */
  stop(ref: ActorRef<never> | ActorRef<M>): void;
  /** Queues one message when `ref` has terminated. A full mailbox never refuses that message. */
  watch<M2>(ref: ActorRef<M2>, toMessage: (terminated: Terminated) => M): void;
  /**
   * Returns a callback for a port's result. Its message is accepted even when the mailbox is full.
   */
  completion<T>(toMessage: (outcome: Outcome<T>) => M): Completion<T>;
  /** A callback for repeated reports. Each is an ordinary message, which a full mailbox refuses. */
  listener<T>(toMessage: (event: T) => M): (event: T) => TellResult;
  /** Replaces a timer of the same id. A cancelled or replaced timer never fires, even if queued. */
  setTimer(id: string, atUs: number, message: M): void;
  cancelTimer(id: string): void;
  /** Runs after this behaviour returned and its state was stored. */
  effect(run: () => void): void;
}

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
  /** Spawns at the root. */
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
