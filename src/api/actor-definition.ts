/** The embedder's own actors. One instance of each runs on every node that lists it in `actors`. */

import type { ActorType } from './actors.ts';
import type { DwcpNode } from './node.ts';

/** An actor: its messages, its first state and its handler. */
export interface ActorDefinition<State, Message, Reply = void> extends ActorType<Message, Reply> {
  /**
   * Runs when the node starts, and again after the actor has crashed. State is not stored. Messages
   * wait for a promise that it returns.
   */
  initialState(context: ActorTools<Message>): State | PromiseLike<State>;
  /**
   * Handles one message and returns the next state, or a promise for which the next message waits.
   * If it throws or rejects, the actor crashes: it loses its state, timers and mailbox, and restarts
   * from `initialState`.
   */
  behavior(
    state: State,
    message: Message,
    context: MessageContext<Message, Reply>,
  ): State | PromiseLike<State>;
}

/** These stay usable after the behavior has returned, and do nothing once the actor has crashed. */
export interface ActorTools<Message> {
  readonly node: DwcpNode;
  /** Aborted when this instance of the actor crashes, or the node stops. */
  readonly signal: AbortSignal;
  /** Tells the actor of the same name on `host`. */
  readonly send: (host: string, message: Message) => void;
  /** Delivers `message` to this actor after `delayMs`, replacing any timer with the same id. */
  readonly setTimer: (id: string, delayMs: number, message: Message) => void;
  readonly cancelTimer: (id: string) => void;
}

/** What an actor gets with each message. */
export interface MessageContext<Message, Reply = void> extends ActorTools<Message> {
  /** The authenticated sender. It is this host for a timer. */
  readonly from: string;
  /**
   * Answers an `ask`, now or after the behavior has returned. Only the first call counts, and it
   * does nothing for a `tell`.
   */
  readonly reply: (reply: Reply) => void;
}
