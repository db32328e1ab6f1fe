/** The inputs and effects of an `ActorChannel`, and the bounds that both of its ends share. */
import type { Refusal } from './refusal.ts';

/** The largest encoded message or reply. */
export const MESSAGE_BYTES_MAX: number = 2 ** 20;
/** The bounds of an actor's mailbox, and of the queue for one host. */
export const QUEUE_LENGTH_MAX = 10_000;
export const QUEUE_BYTES_MAX: number = 16 * 2 ** 20;
export const QUEUE_BOUNDS_TEXT: string = `${QUEUE_LENGTH_MAX} messages or ${QUEUE_BYTES_MAX / 2 ** 20} MiB`;
export const ACTOR_NAME_LENGTH_MAX = 128;
/** The `ask` of a message that expects no reply. */
export const NO_REPLY_ASK_ID = 0;

/** An address that the log resolves to a host, such as the owner of a VM. */
export interface Role {
  readonly kind: string;
  readonly name: string;
}

/** Identifies a message, so that its answer can be matched to it. */
export interface MessageHeader {
  readonly actor: string;
  readonly ask: number;
  /** Only the host with this role may handle it. Such a tell has a number, as an ask does. */
  readonly role?: Role & { readonly isTell: boolean };
}

/** An encoded reply, or why there is none. */
export type ReplyOrRefusal = Uint8Array | Refusal;

export type ChannelInput =
  | { readonly type: 'send'; readonly subject: MessageHeader; readonly payload: Uint8Array }
  /** Answers a `deliver` effect, whose `session` and `subject` it repeats. */
  | {
      readonly type: 'answer';
      readonly session: number;
      readonly subject: MessageHeader;
      readonly answer: ReplyOrRefusal;
    }
  | { readonly type: 'linkUp' }
  | { readonly type: 'linkDown' }
  /** The peer has turned out not to be in the cluster, so no link will come up. */
  | { readonly type: 'noMember' }
  | { readonly type: 'frame'; readonly frame: Uint8Array }
  /** Due every `CHANNEL_TICK_US` while `isWaiting`. */
  | { readonly type: 'tick' };

export type ChannelEffect =
  /** Frames must reach the link in order, and none may be dropped while it is up. */
  | { readonly type: 'transmit'; readonly frame: Uint8Array }
  | {
      readonly type: 'deliver';
      readonly session: number;
      readonly subject: MessageHeader;
      readonly payload: Uint8Array;
    }
  /** The answer to one of this host's messages. */
  | { readonly type: 'answered'; readonly subject: MessageHeader; readonly answer: ReplyOrRefusal }
  /** No ask that was sent so far will be answered. */
  | { readonly type: 'lost'; readonly refusal: Refusal };
