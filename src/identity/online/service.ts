/** Serves the online CA's connections. Strangers reach this code, so all that they can cause is bounded. */
import type { X509Certificate } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import type { TLSSocket } from 'node:tls';
import { DwcpError } from '../../util/errors.ts';
import {
  type CaAnswer,
  caRequestSchema,
  EXCHANGE_TIMEOUT_MS,
  REQUEST_BYTES_MAX,
  type Request,
  readJsonLine,
} from './exchange.ts';

const CONNECTIONS_MAX = 64;
/** Refusals are answered and logged no faster than this. Valid requests do not wait for them. */
export const REFUSAL_REPLY_GAP_MIN_MS = 250;

export interface ServiceDependencies {
  /** `caller` is the client's certificate, if our CA signed it and it has not expired. */
  readonly answer: (request: Request, caller: X509Certificate | null) => Promise<CaAnswer>;
  readonly onRefused: (why: string, from: string) => void;
}

export class AuthorityService {
  readonly #dependencies: ServiceDependencies;
  readonly #openSockets = new Set<TLSSocket>();
  #nextRefusalAtMs = 0;

  constructor(dependencies: ServiceDependencies) {
    this.#dependencies = dependencies;
  }

  serve(socket: TLSSocket): void {
    // Dropping the oldest keeps idle connections from locking hosts out.
    const [oldest] = this.#openSockets.size < CONNECTIONS_MAX ? [] : this.#openSockets;
    if (oldest !== undefined) this.#destroySocket(oldest);
    this.#openSockets.add(socket);
    const timer = setTimeout(() => this.#destroySocket(socket), EXCHANGE_TIMEOUT_MS);
    socket.once('close', () => {
      clearTimeout(timer);
      this.#openSockets.delete(socket);
    });
    this.#answer(socket).then(
      (answer) => socket.end(`${JSON.stringify(answer)}\n`),
      () => this.#destroySocket(socket),
    );
  }

  close(): void {
    for (const socket of this.#openSockets) this.#destroySocket(socket);
  }

  #destroySocket(socket: TLSSocket): void {
    this.#openSockets.delete(socket);
    socket.destroy();
  }

  async #answer(socket: TLSSocket): Promise<CaAnswer> {
    const from = socket.remoteAddress ?? '';
    const request = caRequestSchema.parse(await readJsonLine(socket, REQUEST_BYTES_MAX));
    const caller = socket.authorized ? (socket.getPeerX509Certificate() ?? null) : null;
    try {
      return await this.#dependencies.answer(request, caller);
    } catch (error) {
      const nowMs = performance.now();
      const waitMs = Math.max(0, this.#nextRefusalAtMs - nowMs);
      if (waitMs > CONNECTIONS_MAX * REFUSAL_REPLY_GAP_MIN_MS) throw error;
      this.#nextRefusalAtMs = nowMs + waitMs + REFUSAL_REPLY_GAP_MIN_MS;
      await delay(waitMs, null, { ref: false });
      const { message } = error as Error;
      this.#dependencies.onRefused(message, from);
      const hint = error instanceof DwcpError ? error.hint : null;
      return { refusal: { message, hint: hint ?? "See that agent's log." } };
    }
  }
}
