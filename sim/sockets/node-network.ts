/** Node's network in a simulation: sockets, DNS, HTTP, HTTP/2 and `fetch`. */
import { refuse, type Substitutes } from '../tripwires/check.ts';
import { dnsSubstitutes } from './dns.ts';
import { SimFetch } from './fetch.ts';
import { SimHttp } from './http.ts';
import { HTTP2_SUBSTITUTES } from './http2.ts';
import { replaceSharedStateOfLibraries } from './libraries.ts';
import { NO_TLS, SimSockets, type SocketsDependencies } from './sockets.ts';

const TLS_FUNCTIONS = ['tls.connect', 'tls.TLSSocket', 'https.request', 'https.get'];

export interface NodeNetwork {
  readonly substitutes: Substitutes;
  /** Takes the run out of the state that Node and undici keep for the whole process. */
  end(): void;
}

export function simulateNodeNetwork(dependencies: SocketsDependencies): NodeNetwork {
  const { current, timers } = dependencies;
  const [http, fetch] = [new SimHttp(current), new SimFetch(current)];
  const restoreLibraries = replaceSharedStateOfLibraries();
  const sockets = new SimSockets(dependencies);
  const refusals = TLS_FUNCTIONS.map((name) => [
    `node:${name}`,
    () => refuse(`node:${name}`, NO_TLS),
  ]);
  return {
    substitutes: {
      ...sockets.substitutes(),
      ...dnsSubstitutes(sockets, timers),
      ...http.substitutes(),
      ...HTTP2_SUBSTITUTES,
      ...Object.fromEntries(refusals),
    },
    end() {
      http.end();
      fetch.end();
      restoreLibraries();
    },
  };
}
