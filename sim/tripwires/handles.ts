/**
 * Guards the layers below the modules' exports. Calls get there through an object that was opened
 * before the run, or through a function that was saved before the tripwires were installed.
 */
import { ChildProcess } from 'node:child_process';
import dgram from 'node:dgram';
import fs from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import net from 'node:net';
import { Worker } from 'node:worker_threads';
import { DISK_ADVICE, mayTrip, NETWORK_ADVICE, PROCESS_ADVICE } from './check.ts';
import { type Applies, builtIn, functionsOf, guard } from './guard.ts';

interface Handle {
  readonly fd?: number;
}

/** Takes the place of the native handle of a simulated socket or server. */
export class SimulatedHandle {
  ref(): void {}
  unref(): void {}
}

/** Node's native functions, by the names of their bindings. */
const BINDINGS: Readonly<Record<string, string>> = {
  fs: DISK_ADVICE,
  fs_event_wrap: DISK_ADVICE,
  cares_wrap: NETWORK_ADVICE,
  pipe_wrap: NETWORK_ADVICE,
  stream_wrap: NETWORK_ADVICE,
  tcp_wrap: NETWORK_ADVICE,
  udp_wrap: NETWORK_ADVICE,
  process_wrap: PROCESS_ADVICE,
  spawn_sync: PROCESS_ADVICE,
  tty_wrap: PROCESS_ADVICE,
};
/** These read what the process already knows, or serve only the module loader. */
const HARMLESS: ReadonlySet<string> = new Set([
  ...['getsockname', 'getpeername', 'getServers', 'getAsyncId', 'getWindowSize', 'isTTY'],
  ...['ref', 'unref', 'hasRef', 'strerror', 'canonicalizeIP', 'convertIpv6StringToBuffer'],
  ...['internalModuleReadJSON', 'getFormatOfExtensionlessFile', 'legacyMainResolve'],
]);

/** Standard output and error stay real, and so does the channel to a test runner's parent. */
function isOutput(handle: Handle): boolean {
  const { stdout, stderr, channel } = process;
  // A terminal is opened again, under another descriptor.
  const handles = [Reflect.get(stdout, '_handle'), Reflect.get(stderr, '_handle'), channel];
  return handle.fd !== undefined && handles.some((each?: Handle) => each?.fd === handle.fd);
}

/** Every file, socket and process goes through one of these, whatever was called above. */
export function guardBindings(): void {
  const isNotOutput = byReceiver((handle: Handle) => !isOutput(handle));
  for (const [name, instead] of Object.entries(BINDINGS)) {
    const binding = bindingOf(name);
    for (const member of functionsOf(binding).filter((each) => !HARMLESS.has(each))) {
      if (/^[a-z]/.test(member)) {
        guard(binding, `node:${name} binding`, [member], instead);
        continue;
      }
      const prototype = prototypeOf(binding[member]);
      const methods = functionsOf(prototype).filter((each) => !HARMLESS.has(each));
      guard(prototype, member, methods, instead, isNotOutput);
    }
  }
}

/**
 * A refusal in a binding would leave these objects half changed, or come too late: they queue work
 * for after the run, or pass it on in native code.
 */
export function guardOpenObjects(): void {
  const isReal = byReceiver(({ _handle, connecting }: { _handle?: object; connecting: boolean }) =>
    _handle ? !(_handle instanceof SimulatedHandle || isOutput(_handle as Handle)) : connecting,
  );
  const socket = net.Socket.prototype;
  guard(socket, 'net.Socket', ['connect', 'setTimeout'], NETWORK_ADVICE);
  guard(
    socket,
    'net.Socket',
    ['write', 'end', 'destroy', 'resetAndDestroy'],
    NETWORK_ADVICE,
    isReal,
  );
  guard(net.Server.prototype, 'net.Server', ['listen'], NETWORK_ADVICE);
  guard(net.Server.prototype, 'net.Server', ['close'], NETWORK_ADVICE, isReal);
  guard(
    dgram.Socket.prototype,
    'dgram.Socket',
    ['bind', 'connect', 'send', 'close'],
    NETWORK_ADVICE,
  );
  guard(http.Agent.prototype, 'http.Agent', ['getName'], NETWORK_ADVICE);
  guard(http.ServerResponse.prototype, 'http.ServerResponse', ['_storeHeader'], null);
  guardHttp2();
  guard(ChildProcess.prototype, 'ChildProcess', ['spawn', 'kill'], PROCESS_ADVICE);
  guard(Worker.prototype, 'Worker', ['postMessage', 'terminate'], PROCESS_ADVICE);
  guard(fs.Dir.prototype, 'fs.Dir', ['read', 'readSync'], DISK_ADVICE);
  guard(
    prototypeOf(builtIn('inspector')['Session']),
    'Session',
    ['connect', 'post'],
    PROCESS_ADVICE,
  );
  guard(prototypeOf(builtIn('wasi')['WASI']), 'WASI', ['start', 'initialize'], PROCESS_ADVICE);
}

/** The classes are not exported. A session whose socket never connects has them, and no handle. */
function guardHttp2(): void {
  const createConnection = (): net.Socket => Object.assign(new net.Socket(), { connecting: true });
  const session = http2.connect('http://localhost', { createConnection });
  const ofClient = Object.getPrototypeOf(session) as object;
  const ofStream = Object.getPrototypeOf(Object.getPrototypeOf(session.request())) as object;
  guard(ofClient, 'Http2Session', ['request'], NETWORK_ADVICE);
  const sending = ['ping', 'settings', 'goaway', 'close', 'destroy'];
  guard(Object.getPrototypeOf(ofClient), 'Http2Session', sending, NETWORK_ADVICE);
  guard(ofStream, 'Http2Stream', ['write', 'end', 'close', 'destroy'], NETWORK_ADVICE);
}

/** Empty where Node withholds its bindings, as under its permission model. */
export function bindingOf(name: string): Record<string, unknown> {
  try {
    return Reflect.get(process, 'binding')(name);
  } catch {
    return {};
  }
}

function prototypeOf(type: unknown): object {
  return (type as { prototype?: object } | undefined)?.prototype ?? {};
}

/** Outside a run the object is left alone, and the standard streams stay unopened. */
function byReceiver<T>(test: (self: T) => boolean): Applies {
  return (_, self) => mayTrip() && test(self as T);
}
