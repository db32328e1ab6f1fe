/** `lookup` of `node:dns`, which knows the simulated machines and the loopback address. */
import type { LookupAddress, LookupOptions } from 'node:dns';
import { IMMEDIATE, type SimTimers } from '../event-loop/timers.ts';
import type { Substitutes } from '../tripwires/check.ts';
import type { SimSockets } from './sockets.ts';

export function dnsSubstitutes(sockets: SimSockets, timers: SimTimers): Substitutes {
  const find = (what: string, name: string): LookupAddress => {
    const address = sockets.resolve(what, name);
    return { address, family: address.includes(':') ? 6 : 4 };
  };
  const wantsAll = (options: unknown): boolean => (options as LookupOptions)?.all === true;
  const noRecords = async (): Promise<never> => {
    throw Object.assign(new Error('queryTxt ENODATA'), { code: 'ENODATA' });
  };
  return {
    // gRPC asks for a service's configuration in TXT records.
    'node:dns/promises.Resolver': () => ({ resolveTxt: noRecords }),
    'node:dns/promises.resolveTxt': noRecords,
    'node:dns.lookup': (name: string, ...rest: unknown[]) => {
      const found = find('node:dns.lookup', name);
      const answer = wantsAll(rest[0]) ? [[found]] : [found.address, found.family];
      timers.set(IMMEDIATE, rest.at(-1) as () => void, [null, ...answer]);
    },
    'node:dns/promises.lookup': (name: string, options: unknown) => {
      const found = find('node:dns/promises.lookup', name);
      return timers.wait(IMMEDIATE, wantsAll(options) ? [found] : found);
    },
  };
}
