/** The messages to a link's actor. */
import type { ControlChannel, ControlEvent } from '../../ports/transport.ts';
import type { DwcpError, Outcome } from '../../util/errors.ts';
import type { ActorContext, Terminated } from '../host/system.ts';
import type { PeerOptions } from './options.ts';
import type { LinkCommand } from './reports.ts';
import type { StreamEventRelay } from './stream-event-relay.ts';

export type LinkMessage =
  | LinkCommand
  | { readonly type: 'dial' }
  /** The peer has another address. A connection that is open stays open. */
  | { readonly type: 'moved'; readonly peer: PeerOptions }
  | {
      readonly type: 'dialled';
      readonly attempt: number;
      readonly outcome: Outcome<ControlChannel>;
    }
  /** If the link's mailbox is full, the transport closes the channel and the peer dials again. */
  | { readonly type: 'accepted'; readonly channel: ControlChannel }
  | { readonly type: 'control'; readonly session: number; readonly event: ControlEvent }
  | StreamJoin
  /**
   * A bulk stream finished its handshake. `lane` is its slot number in the link, which is reused
   * after a reconnect, and `stream` is its id in the transport.
   */
  | {
      readonly type: 'joined';
      readonly session: number;
      readonly lane: number;
      readonly stream: number;
    }
  /** A data connection (stream) that this host dialled failed before its handshake was complete. */
  | { readonly type: 'streamTrouble'; readonly session: number; readonly error: DwcpError }
  | { readonly type: 'streamGone'; readonly session: number; readonly gone: Terminated }
  | { readonly type: 'tick' }
  /** A transfer has been opened on an idle link. */
  | { readonly type: 'sending' }
  | { readonly type: 'pollStreams' }
  | { readonly type: 'tuneStreams' }
  | { readonly type: 'pollProbe' }
  | { readonly type: 'checkPackets' }
  | { readonly type: 'mode'; readonly what: 'sample' | 'late' | 'poll' }
  | { readonly type: 'flush' };

/** If the link's mailbox is full, the transport closes the stream and the peer dials again. */
export interface StreamJoin {
  readonly type: 'join';
  readonly inbox: StreamEventRelay;
  readonly message: Uint8Array;
  readonly challenge: Uint8Array;
}

export type LinkContext = ActorContext<LinkMessage>;
