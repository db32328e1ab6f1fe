/**
 * Opens and accepts the dedicated connections of one link session. They go through the handshake of
 * a bulk stream, with a ticket in place of the stream's index, so the handshake's MAC covers it.
 * Unlike streams, they may be dialled by either host.
 */
import type {
  BulkStream,
  DedicatedConnection,
  DedicatedConnections,
  ExpectedConnection,
} from '../../ports/transport.ts';
import {
  encodeJoinRequest,
  type JoinKey,
  NONCE_BYTES,
  verifyJoinAccept,
} from '../../protocols/link/stream-join.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

export interface DedicatedBrokerOptions {
  readonly nodeId: string;
  readonly peer: string;
  readonly key: JoinKey;
  readonly dial: () => BulkStream;
  readonly randomBytes: (count: number) => Uint8Array;
}

/** Tickets count up from here, far above every stream's index. */
const FIRST_TICKET_STREAM_INDEX = 2 ** 31;
const TICKET_RANGE_SIZE = 2 ** 31;

export function isDedicatedStreamIndex(streamIndex: number): boolean {
  return streamIndex >= FIRST_TICKET_STREAM_INDEX;
}

export class DedicatedConnectionBroker implements DedicatedConnections {
  readonly #options: DedicatedBrokerOptions;
  readonly #callbacksByTicket = new Map<number, (connection: DedicatedConnection) => void>();
  /** The connections, and the streams that are still in their handshake. */
  readonly #openConnections = new Set<BulkStream | DedicatedConnection>();
  #issuedTicketCount = 0;

  constructor(options: DedicatedBrokerOptions) {
    this.#options = options;
  }

  expect(onConnection: (connection: DedicatedConnection) => void): ExpectedConnection {
    const ticket = FIRST_TICKET_STREAM_INDEX + (this.#issuedTicketCount++ % TICKET_RANGE_SIZE);
    let acceptedConnection: DedicatedConnection | null = null;
    this.#callbacksByTicket.set(ticket, (connection) => {
      acceptedConnection = connection;
      onConnection(connection);
    });
    const close = (): void => {
      this.#callbacksByTicket.delete(ticket);
      acceptedConnection?.close();
    };
    return { ticket, close };
  }

  open(ticket: number, done: Completion<DedicatedConnection>): void {
    const { nodeId: node, peer, key, dial, randomBytes } = this.#options;
    const nonce = randomBytes(NONCE_BYTES);
    const stream = dial();
    this.#openConnections.add(stream);
    stream.subscribe((event) => {
      if (event.type === 'challenge') {
        return stream.sendJoin(
          encodeJoinRequest(key, event.challenge, { node, streamIndex: ticket, nonce }),
        );
      }
      if (!this.#openConnections.delete(stream)) return;
      const isAuthenticated =
        event.type === 'join' && verifyJoinAccept(key, event.challenge, nonce, event.message);
      const connection = isAuthenticated ? this.#detachConnection(stream) : null;
      if (connection !== null) return done(succeeded(connection));
      stream.close();
      done(
        failed((event.type === 'closed' ? event.error : null) ?? connectionNotAcceptedError(peer)),
      );
    });
  }

  /** Takes a stream whose request was authenticated. A ticket admits one connection. */
  accept(ticket: number, stream: BulkStream, answer: Uint8Array): void {
    const onConnection = this.#callbacksByTicket.get(ticket);
    if (onConnection === undefined) return stream.close();
    this.#callbacksByTicket.delete(ticket);
    stream.sendJoin(answer);
    const connection = this.#detachConnection(stream);
    if (connection !== null) onConnection(connection);
  }

  close(): void {
    this.#callbacksByTicket.clear();
    for (const each of [...this.#openConnections]) each.close();
  }

  #detachConnection(stream: BulkStream): DedicatedConnection | null {
    const releasedConnection = stream.release();
    if (releasedConnection === null) return null;
    const connection: DedicatedConnection = {
      ...releasedConnection,
      close: () => {
        if (this.#openConnections.delete(connection)) releasedConnection.close();
      },
    };
    this.#openConnections.add(connection);
    return connection;
  }
}

function connectionNotAcceptedError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `${peer} did not accept the connection`, {
    hint: `Check the log of the agent on ${peer}.`,
  });
}
