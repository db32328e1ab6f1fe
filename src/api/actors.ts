/** The embedder's own actors. One instance of each runs on every node that lists it in `actors`. */
import type { DwcpNode } from '../api.ts';
import type { CallOptions } from '../util/pending-calls.ts';

/**
 * A protobuf message type: a protobufjs `Type`, or a class that pbjs or ts-proto generated. A
 * message that `verify` or `decode` refuses never reaches an actor.
 */
export interface MessageType<T> {
  encode(message: T): { finish(): Uint8Array };
  decode(bytes: Uint8Array): unknown;
  /** Returns what is wrong with a message that is about to be sent, or null. */
  verify?(message: object): string | null;
}

/** What a sender needs to know of an actor. */
export interface ActorType<Message, Reply = void> {
  /** Identifies the actor on every host. */
  readonly name: string;
  readonly message: MessageType<Message>;
  /** Without it, a reply has no content. */
  readonly reply?: MessageType<Reply>;
}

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

/**
 * A host's name, or a role: the owner of a VM, or the holder of an election's lease. A role is
 * looked up for each message, and a host that does not have it by then never handles the message.
 */
export type ActorAddress = string | { readonly ownerOf: string } | { readonly holderOf: string };

/**
 * An actor on one host. A message is delivered at most once, and those from one host arrive in the
 * order in which they were sent.
 */
export interface ActorHandle<Message, Reply = void> {
  /**
   * Sends without waiting. Throws if the message is invalid or too large, or if this node has
   * stopped. If the message is refused later, this node emits a `fault` event.
   */
  tell(message: Message): void;
  /** Sends, and resolves with the actor's reply. `timeoutMs` defaults to 30 seconds. */
  ask(message: Message, options?: CallOptions): Promise<Reply>;
}
