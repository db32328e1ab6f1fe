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
  checkAccept,
  type JoinKey,
  makeJoin,
  NONCE_BYTES,
} from '../../protocols/link/stream-join.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../util/errors.ts';

export interface DedicatedOptions {
  readonly nodeId: string;
  readonly peer: string;
  readonly key: JoinKey;
  readonly dial: () => BulkStream;
  readonly randomBytes: (count: number) => Uint8Array;
}

/** Tickets count up from here, far above every stream's index. */
const FIRST_TICKET = 2 ** 31;
const TICKETS = 2 ** 31;

export function isTicket(streamIndex: number): boolean {
  return streamIndex >= FIRST_TICKET;
}

export class SessionConnections implements DedicatedConnections {
  readonly #options: DedicatedOptions;
  readonly #expected = new Map<number, (connection: DedicatedConnection) => void>();
  /** The connections, and the streams that are still in their handshake. */
  readonly #open = new Set<BulkStream | DedicatedConnection>();
  #issued = 0;

  constructor(options: DedicatedOptions) {
    this.#options = options;
  }

  expect(onConnection: (connection: DedicatedConnection) => void): ExpectedConnection {
    const ticket = FIRST_TICKET + (this.#issued++ % TICKETS);
    let arrived: DedicatedConnection | null = null;
    this.#expected.set(ticket, (connection) => {
      arrived = connection;
      onConnection(connection);
    });
    const close = (): void => {
      this.#expected.delete(ticket);
      arrived?.close();
    };
    return { ticket, close };
  }

  open(ticket: number, done: Completion<DedicatedConnection>): void {
    const { nodeId: node, peer, key, dial, randomBytes } = this.#options;
    const nonce = randomBytes(NONCE_BYTES);
    const stream = dial();
    this.#open.add(stream);
    stream.subscribe((event) => {
      if (event.type === 'challenge') {
        return stream.sendJoin(
          makeJoin(key, event.challenge, { node, streamIndex: ticket, nonce }),
        );
      }
      if (!this.#open.delete(stream)) return;
      const isOurs =
        event.type === 'join' && checkAccept(key, event.challenge, nonce, event.message);
      const connection = isOurs ? this.#detachConnection(stream) : null;
      if (connection !== null) return done(succeeded(connection));
      stream.close();
      done(failed((event.type === 'closed' ? event.error : null) ?? notAcceptedError(peer)));
    });
  }

  /** Takes a stream whose request was authenticated. A ticket admits one connection. */
  accept(ticket: number, stream: BulkStream, answer: Uint8Array): void {
    const onConnection = this.#expected.get(ticket);
    if (onConnection === undefined) return stream.close();
    this.#expected.delete(ticket);
    stream.sendJoin(answer);
    const connection = this.#detachConnection(stream);
    if (connection !== null) onConnection(connection);
  }

  close(): void {
    this.#expected.clear();
    for (const each of [...this.#open]) each.close();
  }

  #detachConnection(stream: BulkStream): DedicatedConnection | null {
    const released = stream.release();
    if (released === null) return null;
    const connection: DedicatedConnection = {
      ...released,
      close: () => {
        if (this.#open.delete(connection)) released.close();
      },
    };
    this.#open.add(connection);
    return connection;
  }
}

function notAcceptedError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `${peer} did not accept the connection`, {
    hint: `Check the log of the agent on ${peer}.`,
  });
}
