/** Resolves host names, because native streams accept only IP addresses. */
import { lookup } from 'node:dns';
import { isIP } from 'node:net';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';

/** The last resolved address of each configured host. */
const lastResolvedAddressByHost = new Map<string, string>();

/** Asks the resolver of this host: its files, then DNS. */
export function resolveHost(host: string, done: Completion<string>): void {
  lookup(host, (error, address) => {
    if (error === null) {
      lastResolvedAddressByHost.set(host, address);
      return done(succeeded(address));
    }
    const what = `cannot resolve the host name "${host}": ${error.code}`;
    const hint = 'Check its spelling, /etc/hosts and DNS, or use an IP address.';
    done(failed(new DwcpError('ERR_DWCP_LISTEN', what, { hint, cause: error })));
  });
}

/** The cached address, or the name itself before the first answer. Each call refreshes the cache in the background. */
export function lastResolvedAddressOf(host: string): string {
  if (isIP(host) !== 0) return host;
  resolveHost(host, () => {});
  return lastResolvedAddressByHost.get(host) ?? host;
}
