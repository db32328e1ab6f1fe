/**
 * Publishes this host's address in the replicated log, and learns the other hosts' addresses from
 * that log.
 */

import type { Ownership } from '../../ports/group/ownership.ts';
import { missedRecovery } from '../../protocols/recovery/record.ts';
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
   * Updates the known peer addresses from the log, and proposes this host's address if it changed.
   * Does nothing while the cluster has only its initial hosts: they know each other from their
   * configuration, and the first dwcp release could not decode the proposal.
   */
  look(): void {
    const { self, log, ownership, peers } = this.#parts;
    const { hosts } = log.machine;
    if (hosts.isBootstrapping) return;
    const isNeeded = (host: string): boolean =>
      log.mayNeedVoteOf(host) || missedRecovery(log.machine, host);
    peers.hostsAre(hosts.list(), (host) => hosts.wasDismissed(host) && !isNeeded(host));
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
