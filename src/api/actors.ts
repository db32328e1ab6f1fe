/** How a program addresses the embedder's actors, and sends to them. */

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
