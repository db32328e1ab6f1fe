/**
 * Once every host supports the next data format, asks the owner actor to propose the log entry that
 * upgrades to it. When that entry is applied, marks the data directory with the format.
 */

import type { Storage } from '../../ports/storage.ts';
import type { TellResult } from '../host/system.ts';
import type { AppliedLog } from './applied-log.ts';
import type { ClusterGate } from './log-backed-ownership.ts';
import type { OwnerMessage } from './owner.ts';
import { storeDataFormat } from './owner-records.ts';

export interface UpgradeWatchDependencies {
  readonly host: string;
  readonly log: AppliedLog;
  readonly storage: Storage;
  readonly gate?: ClusterGate;
  readonly tellOwner: (message: OwnerMessage) => TellResult | undefined;
}

export class UpgradeWatch {
  readonly #dependencies: UpgradeWatchDependencies;
  #isUpgradeProposed = false;
  /** The format with which the data directory is marked. */
  #dataDirFormat = 0;

  constructor(dependencies: UpgradeWatchDependencies) {
    this.#dependencies = dependencies;
  }

  /**
   * Whether the format upgrade is imminent: every host that it still waits for has connected, and has
   * only to record its start in the log.
   */
  get isUpgradeImminent(): boolean {
    const { log, gate } = this.#dependencies;
    if (log.machine.format.hasIdentity || gate === undefined) return false;
    return log.machine.upgrade
      .hostsBlockingUpgrade()
      .every((host) => gate.hasSentIntroduction(host));
  }

  /** Call after every entry, and after every change of the replica's status. */
  check(): void {
    const { log, storage, tellOwner } = this.#dependencies;
    const { format, upgrade } = log.machine;
    if (format.hasIdentity && this.#dataDirFormat < format.number) {
      this.#dataDirFormat = format.number;
      tellOwner({ type: 'upgradeOver' });
      storeDataFormat(storage, format.number, (outcome) => {
        // If marking the data directory failed, retry after the next entry.
        if (!outcome.ok) this.#dataDirFormat = 0;
      });
    }
    if (upgrade.nextFormat === null || this.#isUpgradeProposed || !this.#canProposeUpgrade())
      return;
    // If the log rejects the entry as premature, a later entry triggers another proposal.
    const done = (): void => {
      this.#isUpgradeProposed = false;
    };
    this.#isUpgradeProposed = tellOwner({ type: 'upgradeDue', done }) === 'accepted';
  }

  #canProposeUpgrade(): boolean {
    const { host, log } = this.#dependencies;
    const { hosts, eraVoting, upgrade } = log.machine;
    if (!log.hasCaughtUp || eraVoting.passedProposal !== null) return false;
    if (hosts.get(host)?.role !== 'voter' || upgrade.hostsBlockingUpgrade().length > 0)
      return false;
    // Wait until no removed host is still a voter. It may lack the next format, and the upgrade
    // would cut its links while its vote is still needed.
    const { status } = log;
    return status?.isReconfiguring !== true && log.group().voters.every((each) => hosts.has(each));
  }
}
