/** Finds this host's address in the migration network, and opens the data port there too. */
import type { HostPort } from '../../ports/transport.ts';
import { type NetworkOffer, NO_NETWORK } from '../../protocols/link/network-path.ts';
import type { Outcome } from '../../util/errors.ts';

export interface MigrationNetworkOptions {
  /** A subnet, or `off`. It changes while the agent runs. */
  readonly setting: () => string;
  /** This host's own configuration says `off`. */
  readonly isExempt: boolean;
  readonly ownAddressIn: (subnet: string) => string | null;
}

/** Interfaces come and go, but listing them is slow on a host with many VMs. */
const ADDRESS_CHECK_INTERVAL_US = 3_000_000;
/** A listener lasts as long as the agent, so one whose address keeps changing must stop opening them. */
const LISTENERS_MAX = 64;
const EXEMPT: NetworkOffer = { ...NO_NETWORK, isExempt: true };

export class MigrationNetwork {
  readonly #options: MigrationNetworkOptions | undefined;
  readonly #port: number;
  readonly #listen: (address: HostPort) => Outcome<unknown>;
  readonly #listeningHosts: Set<string>;
  #offer = NO_NETWORK;
  #checkAtUs = 0;

  /** The data port is open at `listening` already. */
  constructor(
    options: MigrationNetworkOptions | undefined,
    listening: HostPort,
    listen: (address: HostPort) => Outcome<unknown>,
  ) {
    this.#options = options;
    this.#port = listening.port;
    this.#listen = listen;
    this.#listeningHosts = new Set([listening.host]);
  }

  offer(nowUs: number): NetworkOffer {
    const network = this.#options?.setting() ?? 'off';
    if (network === 'off') return this.#options?.isExempt === true ? EXEMPT : NO_NETWORK;
    if (network === this.#offer.network && nowUs < this.#checkAtUs) return this.#offer;
    this.#checkAtUs = nowUs + ADDRESS_CHECK_INTERVAL_US;
    const host = this.#options?.ownAddressIn(network) ?? null;
    const errno = host === null ? '' : this.#listenAt(host);
    const address = host !== null && errno === '' && { host, port: this.#port };
    this.#offer = { ...NO_NETWORK, network, errno, ...address };
    return this.#offer;
  }

  /** Returns the errno of a failure, or nothing. */
  #listenAt(host: string): string {
    const covering = [host, '::', ...(host.includes(':') ? [] : ['0.0.0.0'])];
    if (covering.some((each) => this.#listeningHosts.has(each))) return '';
    if (this.#listeningHosts.size >= LISTENERS_MAX) return 'EMFILE';
    const outcome = this.#listen({ host, port: this.#port });
    if (!outcome.ok) return outcome.error.errno ?? 'EINVAL';
    this.#listeningHosts.add(host);
    return '';
  }
}
