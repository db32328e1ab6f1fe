/** Addresses of hosts that are called by name: native streams take no names. */
import { lookup } from 'node:dns';
import { isIP } from 'node:net';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';

/** The last answers, one for each host of the configuration. */
const known = new Map<string, string>();

/** Asks the resolver of this host: its files, then DNS. */
export function resolveHost(host: string, done: Completion<string>): void {
  lookup(host, (error, address) => {
    if (error === null) {
      known.set(host, address);
      return done(succeeded(address));
    }
    const what = `the name "${host}" has no address here: ${error.code}`;
    const hint = 'Check its spelling, /etc/hosts and DNS, or give the address itself.';
    done(failed(new DwcpError('ERR_DWCP_LISTEN', what, { hint, cause: error })));
  });
}

/** The cached address, or the name itself before the first answer. Each call refreshes the cache in the background. */
export function lastAddressOf(host: string): string {
  if (isIP(host) !== 0) return host;
  resolveHost(host, () => {});
  return known.get(host) ?? host;
}
