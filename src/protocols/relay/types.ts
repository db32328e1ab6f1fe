/** A relay's inputs and effects, and the messages between two relays. */
import type { RelayStage } from '../../ports/local-sockets.ts';

/** Identifies a relayed connection: the peer, and a random number chosen by the accepting relay. */
export interface ConnectionRef {
  readonly peer: string;
  readonly connection: number;
}

/** A connection's target address on the other host, and whether both ends transcode it. */
export interface Route {
  readonly target: string;
  readonly isEncoded: boolean;
}

export type RelayMessage =
  | ({ readonly type: 'open'; readonly connection: number } & Route)
  | { readonly type: 'opened'; readonly connection: number; readonly isEncoded: boolean }
  /** All data from the sender's local program has been delivered, and no more will follow. */
  | { readonly type: 'ended'; readonly connection: number }
  | { readonly type: 'closed'; readonly connection: number; readonly reason: string }
  /** Sent when a link comes up. The sender no longer has any connection that is not listed. */
  | { readonly type: 'held'; readonly connections: readonly number[] };

export type RelayInput =
  | { readonly type: 'linkUp'; readonly peer: string; readonly peerRestarted: boolean }
  | { readonly type: 'linkDown'; readonly peer: string }
  | { readonly type: 'received'; readonly peer: string; readonly message: RelayMessage }
  /** A local program connected to an address that is forwarded to `target` on `peer`. */
  | ({ readonly type: 'accepted' } & Route & ConnectionRef)
  /** The result of `dial`. A null `error` means success. */
  | ({ readonly type: 'dialled'; readonly error: string | null } & ConnectionRef)
  /** The peer has everything that the local side wrote, and the local side ended its stream. */
  | ({ readonly type: 'sentAll' } & ConnectionRef)
  | ({ readonly type: 'broke'; readonly reason: string } & ConnectionRef)
  /** A connection's handshake timeout expired. `stages` says how far each connection has got. */
  | ({
      readonly type: 'handshakeDue';
      readonly stages: ReadonlyMap<string, RelayStage>;
    } & ConnectionRef)
  /** The link to `peer` went down a while ago, and the timer that `timeCut` started has expired. */
  | { readonly type: 'cutDue'; readonly peer: string }
  | { readonly type: 'stopping' };

export type RelayEffect =
  | { readonly type: 'sendMessage'; readonly peer: string; readonly message: RelayMessage }
  | { readonly type: 'timeCut'; readonly peer: string }
  | ({ readonly type: 'dial'; readonly target: string } & ConnectionRef)
  /** Start writing data from the peer to the local socket. */
  | ({ readonly type: 'receive'; readonly isEncoded: boolean } & ConnectionRef)
  /** Start sending data from the local socket to the peer. */
  | ({ readonly type: 'send' } & ConnectionRef)
  /** `reason` is null if both sides closed cleanly. */
  | ({ readonly type: 'close'; readonly reason: string | null } & ConnectionRef);
