/**
 * Dedicated connections: TCP connections to a peer that are authenticated like a link's streams,
 * and then carry another program's bytes as they are. Nothing encrypts, checks, paces or resends
 * those bytes.
 */
import type { Completion } from '../../util/errors.ts';

export interface DedicatedConnection {
  /** The socket's descriptor, or -1 once the connection is closed. */
  fd(): number;
  counters(): DedicatedCounters;
  /** Ends the connection, also for the processes that were given its descriptor. Idempotent. */
  close(): void;
}

export interface DedicatedCounters {
  /** The sent bytes that the peer's host has acknowledged. */
  readonly ackedBytes: number;
  /** How long data waited for the network. Time spent waiting for either program does not count. */
  readonly networkUs: number;
}

/** The dedicated connections of one session of a link. They are closed when the session ends. */
export interface DedicatedConnections {
  /** Allows the peer one connection. It must name the returned ticket. */
  expect(onConnection: (connection: DedicatedConnection) => void): ExpectedConnection;
  open(ticket: number, done: Completion<DedicatedConnection>): void;
}

export interface ExpectedConnection {
  readonly ticket: number;
  /** Stops waiting, or closes the connection if it has arrived. Idempotent. */
  close(): void;
}
