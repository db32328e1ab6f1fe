/** The control half of the Transport port: one small channel of envelopes for each peer. */
import type { Completion, DwcpError } from '../../util/errors.ts';

export interface ControlTransport {
  /**
   * Opens the listening socket; every accepted and authenticated channel arrives as `onChannel`, every
   * other connection as `onRefused`.
   */
  listen(
    address: HostPort,
    onChannel: (channel: ControlChannel) => void,
    done: Completion<ControlListener>,
    onRefused?: (refused: RefusedConnections) => void,
  ): void;
  /**
   * `expectedPeer` is the node id that the certificate must carry; null accepts any node that our
   * CA signed.
   */
  dial(address: HostPort, expectedPeer: string | null, done: Completion<ControlChannel>): void;
}

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

export interface ControlListener {
  readonly port: number;
  close(): void;
}

export interface ControlChannel {
  /** Node id from the peer's verified certificate. */
  readonly peer: string;
  /**
   * 32 bytes from the TLS exporter, equal on both sides and unique to the channel. The channel's
   * owner must wipe them when done.
   */
  readonly secret: Uint8Array;
  /** Frames arrive whole, in order. Must be called once, before any frame can arrive. */
  subscribe(listener: (event: ControlEvent) => void): void;
  /** `full` when more than the configured bytes wait in the socket: the link is then treated as lost. */
  send(frame: Uint8Array): 'accepted' | 'full' | 'closed';
  close(): void;
}

export type ControlEvent =
  | { readonly type: 'frame'; readonly frame: Uint8Array }
  | { readonly type: 'closed'; readonly error: DwcpError | null };

/**
 * Refused connections are reported at most once per error code and second, so that a flood cannot
 * flood the log.
 */
export interface RefusedConnections {
  /** The number of connections in this report. `error` belongs to the last connection. */
  readonly count: number;
  readonly error: DwcpError;
}
