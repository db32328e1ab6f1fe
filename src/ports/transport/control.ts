/** The interface for control messages between hosts: one authenticated channel for each peer. */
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

/** A TCP address. */
export interface HostPort {
  readonly host: string;
  readonly port: number;
}

/** An address at which other hosts connect to a host. The port may be left out. */
export interface DialledAddress {
  readonly host: string;
  readonly port?: number;
}

export interface ControlListener {
  readonly port: number;
  close(): void;
}

/** The TCP congestion control algorithms, by their names in Linux. */
export type CongestionControl = 'cubic' | 'reno' | 'bbr';

export interface ControlChannel {
  /** Node id from the peer's verified certificate. */
  readonly peer: string;
  /**
   * A shared secret of 32 bytes from the TLS exporter, equal on both sides and unique to this
   * channel. The channel's owner must wipe it when done.
   */
  readonly secret: Uint8Array;
  /** Frames arrive whole, in order. Must be called once, before any frame can arrive. */
  subscribe(listener: (event: ControlEvent) => void): void;
  /**
   * Queues a frame. Returns `full` if too many bytes already wait in the socket; the caller then
   * treats the link as lost.
   */
  send(frame: Uint8Array): 'accepted' | 'full' | 'closed';
  /** Keeps the present algorithm if the kernel lacks this one. Absent if unsupported. */
  setCongestionControl?(name: CongestionControl): void;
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
  /** The number of refused connections in this report. `error` is the reason for the last one. */
  readonly count: number;
  readonly error: DwcpError;
}
