/** A relay's inputs and effects, and the messages between two relays. */
import type { Stage } from '../../ports/local-sockets.ts';

/** A connection that is carried: its number, drawn by the relay that took it, and the host at the other end. */
export interface Carried {
  readonly peer: string;
  readonly connection: number;
}

/** A connection's target on the other host, and whether transcoders stand at its ends. */
export interface Route {
  readonly target: string;
  readonly isEncoded: boolean;
}

export type RelayMessage =
  | ({ readonly type: 'open'; readonly connection: number } & Route)
  | { readonly type: 'opened'; readonly connection: number; readonly isEncoded: boolean }
  /** Everything that the sender's local side wrote has arrived, and nothing follows. */
  | { readonly type: 'ended'; readonly connection: number }
  | { readonly type: 'closed'; readonly connection: number; readonly reason: string }
  /** Said when a link comes up: a connection that is not among these is gone at the sender. */
  | { readonly type: 'held'; readonly connections: readonly number[] };

export type RelayInput =
  | { readonly type: 'linkUp'; readonly peer: string; readonly peerRestarted: boolean }
  | { readonly type: 'linkDown'; readonly peer: string }
  | { readonly type: 'heard'; readonly peer: string; readonly message: RelayMessage }
  /** A program of this host connected to a place that is forwarded to `target` at `peer`. */
  | ({ readonly type: 'accepted' } & Route & Carried)
  /** The answer to `dial`; null: connected. */
  | ({ readonly type: 'dialled'; readonly error: string | null } & Carried)
  /** The peer has everything that the local side wrote, and the local side ended its stream. */
  | ({ readonly type: 'sentAll' } & Carried)
  | ({ readonly type: 'broke'; readonly reason: string } & Carried)
  /** The time for a handshake is over. `stages` has every connection, by `keyOf`. */
  | ({ readonly type: 'handshakeDue'; readonly stages: ReadonlyMap<string, Stage> } & Carried)
  /** The answer to the peer's last `timeCut`. */
  | { readonly type: 'cutDue'; readonly peer: string }
  | { readonly type: 'stopping' };

export type RelayEffect =
  | { readonly type: 'say'; readonly peer: string; readonly message: RelayMessage }
  | { readonly type: 'timeCut'; readonly peer: string }
  | ({ readonly type: 'dial'; readonly target: string } & Carried)
  /** Write to the local side what comes from the peer. */
  | ({ readonly type: 'receive'; readonly isEncoded: boolean } & Carried)
  /** Carry to the peer what the local side writes. */
  | ({ readonly type: 'send' } & Carried)
  /** `reason` is null when both sides ended in good order. */
  | ({ readonly type: 'close'; readonly reason: string | null } & Carried);
