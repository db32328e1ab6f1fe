/** The few places in which `node:http` uses the real clock, or state that all hosts would share. */
import http from 'node:http';
import type net from 'node:net';
import type { SimProcess } from '../event-loop/process.ts';
import { type Substitutes, withoutTripwires } from '../tripwires/check.ts';

interface ServedSocket extends net.Socket {
  readonly _httpMessage?: { readonly finished: boolean } | null;
  /** Null after an upgrade, when the socket no longer belongs to the server. */
  readonly parser?: object | null;
}

interface Headed {
  sendDate: boolean;
  _storeHeader(firstLine: string, headers: object | null): void;
}

const adaptedServers = new WeakSet<net.Server>();

/** Node checks its connections with a real timer, and lists them in the order of their memory. */
export function adaptHttpServer(server: net.Server): void {
  if (!(server instanceof http.Server) || adaptedServers.has(server)) return;
  adaptedServers.add(server);
  for (const listener of server.listeners('listening'))
    if (listener.name === 'setupConnectionsTracking')
      server.off('listening', listener as () => void);
  const sockets = new Set<ServedSocket>();
  server.on('connection', (socket) => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
  });
  const close = (isChosen: (socket: ServedSocket) => boolean) => (): void => {
    for (const socket of [...sockets]) if (socket.parser && isChosen(socket)) socket.destroy();
  };
  server.closeAllConnections = close(() => true);
  server.closeIdleConnections = close(({ _httpMessage }) => _httpMessage?.finished !== false);
}

/** Keeps each process's connections apart in an `http.Agent` that several use, such as the global one. */
export class SimHttp {
  readonly #current: () => SimProcess;
  readonly #suffixes = new Map<SimProcess, string>();
  readonly #agents = new Set<http.Agent>();

  constructor(current: () => SimProcess) {
    this.#current = current;
  }

  substitutes(): Substitutes {
    const own = this;
    return {
      'http.Agent.getName'(this: http.Agent, options: http.ClientRequestArgs) {
        own.#agents.add(this);
        return (
          withoutTripwires(() => http.Agent.prototype.getName.call(this, options)) + own.#suffix()
        );
      },
      // Node caches the date, with a real timer.
      'http.ServerResponse._storeHeader'(this: Headed, firstLine: string, headers: object | null) {
        const names = Array.isArray(headers) ? headers.flat() : Object.keys(headers ?? {});
        const needsDate = this.sendDate && !names.some((name) => /^date$/i.test(name));
        const date = needsDate ? `Date: ${new Date().toUTCString()}\r\n` : '';
        this.sendDate = false;
        Reflect.get(http.OutgoingMessage.prototype, '_storeHeader').call(
          this,
          firstLine + date,
          headers,
        );
      },
    };
  }

  /** Takes the run's connections out of the agents that outlive it. */
  end(): void {
    for (const agent of this.#agents) {
      for (const pool of [agent.sockets, agent.freeSockets, agent.requests])
        for (const name of Object.keys(pool))
          if (name.includes(SUFFIX_MARK)) Reflect.deleteProperty(pool, name);
    }
  }

  #suffix(): string {
    const process = this.#current();
    const suffix = this.#suffixes.get(process) ?? `${SUFFIX_MARK}${this.#suffixes.size}`;
    this.#suffixes.set(process, suffix);
    return suffix;
  }
}

const SUFFIX_MARK = ':simulated process ';
