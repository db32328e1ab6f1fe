/**
 * A loopback network between three agents, in which any connection can be stalled. Each host has an
 * address 127.X.0.N. Host M dials it as 127.X.M.N, where this proxy listens on the same ports and
 * forwards the bytes. Like a pulled cable, a cut loses no data and resets nothing: bytes in flight
 * arrive when the cut ends, if the connection is still open.
 */
import { connect, createServer, type Server, type Socket } from 'node:net';

export type Host = 'a' | 'b' | 'c';
export const HOSTS: readonly Host[] = ['a', 'b', 'c'];

export class Network {
  /** `127.X`, with a random X so that two networks on one machine do not collide. */
  readonly #prefix: string;
  readonly #servers: Server[] = [];
  readonly #pairs = new Map<string, Set<Socket>>();
  readonly #cuts = new Set<string>();
  /** Connections dialled during a cut, which the other end has not seen yet. */
  #waiting: (() => void)[] = [];

  constructor(second: number) {
    this.#prefix = `127.${second}`;
  }

  /** Each host's address, for its agent's configuration. */
  hosts(): Readonly<Record<string, string>> {
    return Object.fromEntries(HOSTS.map((host, index) => [host, `${this.#prefix}.0.${index + 1}`]));
  }

  /** The address prefix that `from` dials. The last octet stays that of the target host. */
  dialPrefix(from: string): string {
    return `${this.#prefix}.${HOSTS.indexOf(from as Host) + 1}`;
  }

  /** Forwards all connections to this port of `to`. */
  async open(to: Host, port: number): Promise<void> {
    const last = HOSTS.indexOf(to) + 1;
    const target = `${this.#prefix}.0.${last}`;
    for (const from of HOSTS) {
      if (from === to) continue;
      const pair = pairOf(from, to);
      const server = createServer({ pauseOnConnect: true }, (near) => {
        near.on('error', () => {});
        const carry = (): void => this.#carry(pair, near, target, port);
        if (this.#cuts.has(pair)) this.#waiting.push(carry);
        else carry();
      });
      this.#servers.push(server);
      await new Promise<void>((resolve, reject) => {
        server.once('error', reject);
        server.listen(port, `${this.dialPrefix(from)}.${last}`, resolve);
      });
    }
  }

  cut(one: Host, other: Host): void {
    const pair = pairOf(one, other);
    this.#cuts.add(pair);
    for (const socket of this.#pairs.get(pair) ?? []) socket.pause();
  }

  healAll(): void {
    for (const pair of this.#cuts) {
      for (const socket of this.#pairs.get(pair) ?? []) socket.resume();
    }
    this.#cuts.clear();
    const waiting = this.#waiting;
    this.#waiting = [];
    for (const carry of waiting) carry();
  }

  close(): void {
    for (const server of this.#servers) server.close();
    for (const sockets of this.#pairs.values()) for (const socket of sockets) socket.destroy();
  }

  #carry(pair: string, near: Socket, host: string, port: number): void {
    const sockets = this.#pairs.get(pair) ?? new Set();
    this.#pairs.set(pair, sockets);
    const far = connect(port, host);
    near.resume();
    const join = (from: Socket, to: Socket): void => {
      sockets.add(from);
      from.setNoDelay(true);
      from.on('error', () => {});
      from.on('data', (bytes) => {
        if (!to.write(bytes)) from.pause();
      });
      from.on('drain', () => {
        if (!this.#cuts.has(pair)) to.resume();
      });
      from.on('close', () => {
        sockets.delete(from);
        to.destroy();
      });
    };
    join(near, far);
    join(far, near);
  }
}

function pairOf(one: string, other: string): string {
  return [one, other].sort().join('-');
}
