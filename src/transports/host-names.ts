/** Resolves host names: native streams accept only IP addresses, and links must outlast DNS. */
import dns, { type LookupAddress } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';

/** The last resolved address of each configured host. */
const lastResolvedAddressByHost = new Map<string, string>();

/** Asks the resolver of this host: its files, then DNS. */
export function resolveHost(host: string, done: Completion<string>): void {
  dns.lookup(host, (error, address) => {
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

type LookupAnswer = [address: string | LookupAddress[], family: number];
const lastAnswerByHost = new Map<string, LookupAnswer>();
const hostsBeingRefreshed = new Set<string>();

/**
 * A `lookup` for dialling peers. It gives a name's last answer at once, and refreshes it for the next
 * dial, so that a link reconnects while DNS is slow or down.
 */
export const lookupWithLastAnswer: LookupFunction = (host, options, done) => {
  const lastAnswer = lastAnswerByHost.get(host);
  if (lastAnswer !== undefined) {
    process.nextTick(done, null, ...lastAnswer);
    if (hostsBeingRefreshed.has(host)) return;
  }
  hostsBeingRefreshed.add(host);
  dns.lookup(host, options, (error, ...answer) => {
    hostsBeingRefreshed.delete(host);
    if (error === null) lastAnswerByHost.set(host, answer);
    if (lastAnswer === undefined) done(error, ...answer);
  });
};
