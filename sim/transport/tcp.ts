/** The listeners and connections of a simulated world. */
import { SimHost, type World } from '../world/world.ts';
import { SEGMENT_OVERHEAD_BYTES, TcpEnd } from './tcp-end.ts';

export interface TcpAddress {
  /** A host's name. With a dot and a word after it, that host's address in a further network. */
  readonly host: string;
  readonly port: number;
}

const SYN_RETRY_US = 1_000_000;

type Accept = (end: TcpEnd) => void;

export class SimTcp {
  readonly world: World;
  readonly ends: Set<TcpEnd> = new Set();
  readonly #listeners = new Map<string, { readonly host: SimHost; readonly accept: Accept }>();
  #testHost: SimHost | null = null;
  #ports = 40_000;
  #names = 0;

  constructor(world: World) {
    this.world = world;
    for (const host of world.hosts) host.whenCrashed(() => this.#crashed(host));
  }

  /** Adds the test's own machine. It never crashes, but a host that is cut off is cut off from it too. */
  addTestHost(name: string): SimHost {
    this.#testHost = new SimHost(this.world, this.world.nodes.length, name);
    return this.#testHost;
  }

  /** The port that was bound, or null when it is taken. Port 0 picks a free one. */
  listen(host: SimHost, port: number, accept: Accept, address: string = host.name): number | null {
    this.#ports += 1;
    const bound = port === 0 ? this.#ports : port;
    const key = `${address}:${bound}`;
    if (this.#listeners.has(key)) return null;
    this.#listeners.set(key, { host, accept });
    return bound;
  }

  unlisten(host: SimHost, port: number): void {
    for (const [key, listener] of [...this.#listeners])
      if (listener.host === host && key.endsWith(`:${port}`)) this.#listeners.delete(key);
  }

  /** Calls `connected` with the new end, or with null if refused. Returns a cancel function. */
  dial(host: SimHost, address: TcpAddress, connected: (end: TcpEnd | null) => void): () => void {
    const { world } = this;
    const { network } = world;
    const name = address.host.replace(/\..*/, '');
    const target = name === this.#testHost?.name ? this.#testHost : world.hostNamed(name);
    const key = `${address.host}:${address.port}`;
    let isOver = false;
    const finish = (end: TcpEnd | null): void => {
      if (isOver) return;
      isOver = true;
      connected(end);
    };
    const later = (atUs: number, kind: string, owner: SimHost | null, run: () => void): void => {
      world.schedule(atUs, kind, `${host.name}>${key}`, null, run, owner);
    };
    const attempt = (): void => {
      if (isOver) return;
      const arriveUs = network.carry(host, target, SEGMENT_OVERHEAD_BYTES);
      if (arriveUs !== null) later(arriveUs, 'syn', null, arrive);
      later(world.nowUs + SYN_RETRY_US, 'syn-retry', host, attempt);
    };
    const arrive = (): void => {
      const lost = network.isCut(host, target) || isOver;
      const backUs = lost ? null : network.carry(target, host, SEGMENT_OVERHEAD_BYTES);
      if (backUs === null) return;
      const listener = this.#listeners.get(key);
      // A machine whose agent is down refuses the connection.
      if (listener === undefined || !target.up)
        return later(backUs, 'rst', host, () => finish(null));
      const [ours, theirs] = this.#pair(host, target);
      // The kernel completes the handshake even while the listening process is paused.
      target.after(0, 'accept', () => {
        if (theirs.isOpen) listener.accept(theirs);
      });
      later(backUs, 'syn-ack', host, () => {
        if (isOver) ours.abort();
        else finish(ours);
      });
    };
    attempt();
    return () => {
      isOver = true;
    };
  }

  /** Breaks the connections between two machines, but only at the ends on the hosts in `tell`. */
  reset(a: SimHost, b: SimHost, tell: readonly SimHost[]): void {
    for (const end of [...this.ends]) {
      const isOfPair = (end.host === a && end.remote === b) || (end.host === b && end.remote === a);
      if (isOfPair && tell.includes(end.host)) end.breakLocally('ECONNRESET');
    }
  }

  #pair(a: SimHost, b: SimHost): readonly [TcpEnd, TcpEnd] {
    this.#names += 1;
    const left = new TcpEnd(this.ends, this.#names, a, b);
    const right = new TcpEnd(this.ends, this.#names, b, a);
    left.pairWith(right);
    right.pairWith(left);
    this.ends.add(left).add(right);
    return [left, right];
  }

  /** Closes a killed process's sockets, each either gracefully or with a reset, at random. */
  #crashed(host: SimHost): void {
    for (const [key, listener] of [...this.#listeners]) {
      if (listener.host === host) this.#listeners.delete(key);
    }
    const chance = host.random('tcp/crash');
    for (const end of [...this.ends]) {
      if (end.host === host && end.isOpen) end.orphaned(chance.below(2) === 0);
    }
  }
}
