/**
 * Publishes this host's address in the replicated log, and learns the other hosts' addresses from
 * that log.
 */

import type { Ownership } from '../../ports/group/ownership.ts';
import { wasAbsentFromRecovery } from '../../protocols/ownership/recovery-record.ts';
import { formatAddress, isWildcardAddress } from '../../util/input/address.ts';
import type { AppliedLog } from '../consensus/applied-log.ts';
import type { PeerAddressBook } from './peer-address-book.ts';

export interface AddressSyncDependencies {
  readonly self: string;
  readonly log: AppliedLog;
  readonly ownership: Ownership;
  readonly peers: PeerAddressBook;
}

export class HostAddressSync {
  readonly #dependencies: AddressSyncDependencies;
  #proposedAddress = '';

  constructor(dependencies: AddressSyncDependencies) {
    this.#dependencies = dependencies;
    dependencies.log.hostListeners.push(() => this.syncAddresses());
    dependencies.log.voterListeners.push(() => this.syncAddresses());
    dependencies.log.caughtUpListeners.push(() => this.syncAddresses());
  }

  /**
   * Updates the known peer addresses from the log, and proposes this host's address if it changed.
   * Does nothing while the cluster has only its initial hosts: they know each other from their
   * configuration.
   */
  syncAddresses(): void {
    const { self, log, ownership, peers } = this.#dependencies;
    const { hosts } = log.machine;
    if (hosts.isInInitialState) return;
    const isStillNeededAsPeer = (host: string): boolean =>
      log.mayNeedVoteOf(host) || wasAbsentFromRecovery(log.machine, host);
    peers.updateHosts(
      hosts.list(),
      log.hasCaughtUp,
      (host) => hosts.wasDismissed(host) && !isStillNeededAsPeer(host),
    );
    const { own } = peers;
    const ownHostRecord = hosts.get(self);
    if (own === null || ownHostRecord === null || isWildcardAddress(own.host)) return;
    const address = formatAddress(own);
    if (ownHostRecord.address === address || this.#proposedAddress === address) return;
    this.#proposedAddress = address;
    ownership.propose([{ type: 'locate', host: self, address }], null, (outcome) => {
      if (!outcome.ok || !outcome.value.ok) this.#proposedAddress = '';
    });
  }
}
