/** Carries every connection between the hosts of a test through a proxy, so that it can be cut. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net';
import type { HostPort } from '../../../src/ports/transport.ts';

export const LOOPBACK = '127.0.0.1';

interface Route {
  readonly from: string;
  readonly to: string;
  readonly port: number;
  readonly proxy: Server;
  readonly sockets: Set<Socket>;
}

export class Switchboard {
  readonly #routes: Route[] = [];
  readonly #isolated = new Set<string>();

  /** Lets host `from` reach `port` of host `to`. */
  async addRoute(from: string, to: string, port: number): Promise<void> {
    const proxy = createServer({ noDelay: true }, (socket) => this.#forward(route, socket));
    const route: Route = { from, to, port, proxy, sockets: new Set() };
    this.#routes.push(route);
    await once(proxy.listen(0, LOOPBACK), 'listening');
  }

  /** The address that host `from` must dial instead of `address`. */
  redirect(from: string, address: HostPort): HostPort {
    const route = this.#routes.find((each) => each.from === from && each.port === address.port);
    if (route === undefined) throw new Error(`no route from ${from} to port ${address.port}`);
    return { host: LOOPBACK, port: (route.proxy.address() as AddressInfo).port };
  }

  isolate(host: string): void {
    this.#isolated.add(host);
    for (const route of this.#routes) if (this.#isCut(route)) disconnect(route);
  }

  heal(): void {
    this.#isolated.clear();
  }

  close(): void {
    for (const route of this.#routes) {
      route.proxy.close();
      disconnect(route);
    }
  }

  #isCut({ from, to }: Route): boolean {
    return this.#isolated.has(from) || this.#isolated.has(to);
  }

  #forward(route: Route, incoming: Socket): void {
    if (this.#isCut(route)) return void incoming.destroy();
    const outgoing = connect({ host: LOOPBACK, port: route.port, noDelay: true });
    for (const [socket, other] of [
      [incoming, outgoing],
      [outgoing, incoming],
    ] as const) {
      route.sockets.add(socket);
      socket.on('error', () => other.destroy());
      socket.on('close', () => route.sockets.delete(socket));
      socket.pipe(other);
    }
  }
}

function disconnect({ sockets }: Route): void {
  for (const socket of sockets) socket.destroy();
}
