/** Keeps the log's word of where this host listens true, and the links where the log says that the others do. */
import type { Ownership } from '../../ports/group/ownership.ts';
import { formatAddress } from '../../util/input/address.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import { isAnyAddress, type PeerBook } from './peers.ts';

export interface ResidenceParts {
  readonly self: string;
  readonly log: AppliedLog;
  readonly ownership: Ownership;
  readonly peers: PeerBook;
}

export class Residence {
  readonly #parts: ResidenceParts;
  #said = '';

  constructor(parts: ResidenceParts) {
    this.#parts = parts;
    parts.log.hostListeners.push(() => this.look());
    parts.log.voterListeners.push(() => this.look());
  }

  /**
   * Nothing is said in a group that nobody joined: all of its hosts know each other by their configuration, and hosts
   * of the first version could not read it.
   */
  look(): void {
    const { self, log, ownership, peers } = this.#parts;
    const { hosts } = log.machine;
    if (hosts.isFounding) return;
    peers.hostsAre(hosts.list(), (host) => hosts.wasDismissed(host) && !log.mayNeedVoteOf(host));
    const { own } = peers;
    const known = hosts.get(self);
    if (own === null || known === null || isAnyAddress(own.host)) return;
    const address = formatAddress(own);
    if (known.address === address || this.#said === address) return;
    this.#said = address;
    ownership.propose({ type: 'locate', host: self, address }, null, (outcome) => {
      if (!outcome.ok || !outcome.value.ok) this.#said = '';
    });
  }
}
