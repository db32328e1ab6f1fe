/**
 * `listen` and `connect` of `node:net`, on the simulated network. Everything above them is Node's own
 * code, or the library's.
 */
import { AsyncResource } from 'node:async_hooks';
import net from 'node:net';
import tls from 'node:tls';
import type { SimProcess } from '../event-loop/process.ts';
import { after, IMMEDIATE, type SimTimers } from '../event-loop/timers.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { TcpEnd } from '../transport/tcp-end.ts';
import { refuse, type Substitutes } from '../tripwires/check.ts';
import { SimulatedHandle } from '../tripwires/handles.ts';
import type { SimHost } from '../world/world.ts';
import {
  addressInfo,
  isLoopback,
  isWildcard,
  LOOPBACK_ADDRESS,
  systemError,
  TEST_ADDRESS,
} from './addresses.ts';
import { Connection, type ConnectionDependencies } from './connection.ts';
import { adaptHttpServer } from './http.ts';

export interface SocketsDependencies {
  readonly tcp: SimTcp;
  readonly timers: SimTimers;
  current(): SimProcess;
  call(callback: () => void): void;
}

/** The arguments of `listen` or `connect`, in any of their forms. */
interface Place {
  readonly options: { port?: number | string; host?: string; path?: string; signal?: AbortSignal };
  readonly callback: (() => void) | undefined;
}

interface Listener {
  readonly process: SimProcess;
  readonly host: SimHost;
  readonly port: number;
  readonly isLoopbackOnly: boolean;
}

/** Linux gives up on a connection after this time. */
const CONNECT_TIMEOUT_MS = 127_000;
/** Nothing listens here. */
const CLOSED_PORT = 0;
const FIRST_CLIENT_PORT = 49_152;
const CLIENT_PORTS = 16_384;

export const NO_TLS =
  'TLS draws its keys from real randomness in native code, so no seed could repeat it. Use plain TCP or http: in a simulation';
const HTTP2_FROM_OUTSIDE = 'this HTTP/2 server was made outside the run. Create it in the agent';
const ONLY_TCP = 'only TCP is simulated. Use a port, or give the agent a fake from setUp';

export class SimSockets {
  readonly #dependencies: SocketsDependencies;
  readonly #ofConnections: ConnectionDependencies;
  readonly #testHost: SimHost;
  readonly #listeners = new Set<Listener>();
  readonly #idleTimers = new WeakMap<net.Socket, ReturnType<SimTimers['set']>>();

  constructor(dependencies: SocketsDependencies) {
    const { tcp, timers, call } = dependencies;
    this.#dependencies = dependencies;
    this.#testHost = tcp.addTestHost(TEST_ADDRESS);
    this.#ofConnections = {
      call,
      soon: (callback) => void timers.set(IMMEDIATE, callback),
      onActivity: (socket) => void this.#idleTimers.get(socket)?.refresh(),
    };
  }

  substitutes(): Substitutes {
    const sockets = this;
    return {
      'net.Server.listen'(this: net.Server, ...args: unknown[]) {
        sockets.#listen(this, placeOf(args));
        return this;
      },
      'net.Socket.connect'(this: net.Socket, ...args: unknown[]) {
        sockets.#connect(this, placeOf(args));
        return this;
      },
      'net.Socket.setTimeout'(this: net.Socket, ms: number, onTimeout?: () => void) {
        sockets.#setTimeout(this, ms, onTimeout);
        return this;
      },
    };
  }

  /** The address that DNS has for `name`. Any but a simulated machine's fails the run. */
  resolve(what: string, name: string): string {
    if (isLoopback(name) || isWildcard(name)) return net.isIP(name) ? name : LOOPBACK_ADDRESS;
    return this.#hostNamed(what, name).name;
  }

  #hostNamed(what: string, name: string): SimHost {
    const machines = [...this.#dependencies.tcp.world.hosts, this.#testHost];
    const advice = `"${name}" is not a simulated host. Listen in the operator, whose address is "${TEST_ADDRESS}", or give the agent a fake from setUp`;
    return machines.find((each) => each.name === name) ?? refuse(what, advice);
  }

  #listen(server: net.Server, { options, callback }: Place): void {
    const what = 'net.Server.listen';
    if (server instanceof tls.Server) refuse(what, NO_TLS);
    if (server.constructor.name === 'Http2Server') refuse(what, HTTP2_FROM_OUTSIDE);
    if (options.path !== undefined) refuse(what, ONLY_TCP);
    const { tcp, current } = this.#dependencies;
    const process = current();
    const host = process.host ?? this.#testHost;
    const address = this.resolve(what, options.host ?? '::');
    const wanted = { address, port: Number(options.port ?? 0) };
    const fail = (code: string): void =>
      this.#ofConnections.soon(() => server.emit('error', systemError('listen', code, wanted)));
    if (callback !== undefined) server.once('listening', callback);
    if (!isWildcard(address) && !isLoopback(address) && address !== host.name)
      return fail('EADDRNOTAVAIL');

    const context = new AsyncResource('SimServer');
    const port = tcp.listen(host, wanted.port, (end) =>
      context.runInAsyncScope(() => this.#accept(server, end, listener.port)),
    );
    if (port === null) return fail('EADDRINUSE');
    const listener = { process, host, port, isLoopbackOnly: isLoopback(address) };
    this.#listeners.add(listener);
    const handle = Object.assign(new SimulatedHandle(), {
      getsockname: (out: object) => void Object.assign(out, addressInfo(address, port)),
      close: () => {
        if (this.#listeners.delete(listener) && process.isAlive()) tcp.unlisten(host, port);
      },
    });
    Reflect.set(server, '_handle', handle);
    adaptHttpServer(server);
    options.signal?.addEventListener('abort', () => server.close(), { once: true });
    this.#ofConnections.soon(() => server.listening && server.emit('listening'));
  }

  #accept(server: net.Server, end: TcpEnd, port: number): void {
    const own = server as net.Server & net.ServerOpts & { _connections: number };
    if (!server.listening || own._connections >= server.maxConnections) return end.abort();
    const socket = new net.Socket({ allowHalfOpen: own.allowHalfOpen === true });
    const connection = new Connection(socket, this.#ofConnections);
    Object.assign(socket, { server, _server: server });
    own._connections += 1;
    if (own.pauseOnConnect) socket.pause();
    connection.open(end, { local: port, remote: clientPortOf(end) });
    connection.run(() => server.emit('connection', socket));
  }

  #connect(socket: net.Socket, { options, callback }: Place): void {
    const what = 'net.Socket.connect';
    if (socket instanceof tls.TLSSocket) refuse(what, NO_TLS);
    if (options.path || Reflect.get(socket, '_handle')) refuse(what, ONLY_TCP);
    const { tcp, timers, current } = this.#dependencies;
    const from = current().host ?? this.#testHost;
    const wanted = { address: options.host || 'localhost', port: Number(options.port) };
    const { host, port } = this.#route(from, this.resolve(what, wanted.address), wanted.port);
    if (socket.destroyed) Reflect.get(socket, '_undestroy').call(socket);
    Reflect.deleteProperty(socket, 'write');
    Reflect.set(socket, 'connecting', true);
    if (callback !== undefined) socket.once('connect', callback);
    const connection = new Connection(socket, this.#ofConnections);
    const fail = (code: string): void => void socket.destroy(systemError('connect', code, wanted));
    const timeout = timers.set(after(CONNECT_TIMEOUT_MS), () => fail('ETIMEDOUT')).unref();
    const cancel = tcp.dial(from, { host: host.name, port }, (end) =>
      connection.run(() => {
        timeout.close();
        if (end === null) return fail('ECONNREFUSED');
        if (socket.destroyed) return end.abort();
        Reflect.set(socket, 'connecting', false);
        connection.open(end, { local: clientPortOf(end), remote: port });
        socket.emit('connect');
        socket.emit('ready');
        if (!socket.isPaused()) socket.read(0);
      }),
    );
    socket.once('close', () => {
      timeout.close();
      cancel();
    });
  }

  /** The test counts as local on every host, as if it had a tunnel to each. */
  #route(from: SimHost, address: string, port: number): { host: SimHost; port: number } {
    const onPort = [...this.#listeners].filter(
      (each) => each.port === port && each.process.isAlive(),
    );
    const isTest = from === this.#testHost;
    if (isLoopback(address) || isWildcard(address)) {
      const [only, second] = onPort;
      return {
        host: isTest && only !== undefined && second === undefined ? only.host : from,
        port,
      };
    }
    const host = this.#hostNamed('net.Socket.connect', address);
    const isHidden = !isTest && onPort.some((each) => each.host === host && each.isLoopbackOnly);
    return { host, port: isHidden ? CLOSED_PORT : port };
  }

  #setTimeout(socket: net.Socket, ms: number, onTimeout: (() => void) | undefined): void {
    if (socket.destroyed) return;
    this.#idleTimers.get(socket)?.close();
    Reflect.set(socket, 'timeout', ms);
    if (onTimeout !== undefined) socket[ms === 0 ? 'off' : 'once']('timeout', onTimeout);
    if (ms === 0) return;
    const fire = (): boolean => !socket.destroyed && socket.emit('timeout');
    this.#idleTimers.set(socket, this.#dependencies.timers.set(after(ms), fire).unref());
  }
}

function placeOf(given: readonly unknown[]): Place {
  // `net.connect` passes its arguments on as one array.
  const args = Array.isArray(given[0]) ? given[0] : given;
  const [first, second] = args;
  const callback = args.find((each) => typeof each === 'function');
  if (typeof first === 'object' && first !== null) return { options: first, callback };
  if (typeof first === 'string' && Number.isNaN(Number(first)))
    return { options: { path: first }, callback };
  const port = typeof first === 'function' ? 0 : (first ?? 0);
  return { options: typeof second === 'string' ? { port, host: second } : { port }, callback };
}

function clientPortOf({ id }: TcpEnd): number {
  return FIRST_CLIENT_PORT + (id % CLIENT_PORTS);
}
