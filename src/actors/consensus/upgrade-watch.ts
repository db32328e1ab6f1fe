/**
 * Once every host runs this release, asks the owner actor to propose the log entry that upgrades
 * the cluster's data format. When that entry is applied, marks the data directory so that older
 * releases refuse to use it.
 */
import type { Storage } from '../../ports/storage.ts';
import type { TellResult } from '../host/system.ts';
import type { AppliedLog } from './applied-log.ts';
import type { OwnerMessage } from './owner.ts';
import type { ClusterGate } from './owner-port.ts';
import { barOlderReleases } from './owner-records.ts';

export interface UpgradeWatchParts {
  readonly host: string;
  readonly log: AppliedLog;
  readonly storage: Storage;
  readonly gate?: ClusterGate;
  readonly tell: (message: OwnerMessage) => TellResult | undefined;
}

export class UpgradeWatch {
  readonly #parts: UpgradeWatchParts;
  #phase: 'waiting' | 'proposed' | 'done' = 'waiting';

  constructor(parts: UpgradeWatchParts) {
    this.#parts = parts;
  }

  /**
   * Whether the format upgrade is imminent: every host that it still waits for is known to run this
   * release, and has only to record that in the log.
   */
  get isExpected(): boolean {
    const { log, gate } = this.#parts;
    if (log.machine.isUpgraded || gate === undefined) return false;
    return log.machine.upgrade.waitsFor().every((host) => gate.isUpgraded(host));
  }

  /** Call after every entry, and after every change of the replica's status. */
  look(): void {
    const { log, storage, tell } = this.#parts;
    if (this.#phase === 'done') return;
    if (log.machine.isUpgraded) {
      this.#phase = 'done';
      tell({ type: 'upgradeOver' });
      return barOlderReleases(storage, (barred) => {
        // If marking the data directory against older releases failed, retry after the next entry.
        if (!barred.ok) this.#phase = 'waiting';
      });
    }
    if (this.#phase === 'proposed' || !this.#isDue()) return;
    // If the log rejects the entry as premature, a later entry triggers another proposal.
    const done = (): void => {
      if (this.#phase === 'proposed') this.#phase = 'waiting';
    };
    if (tell({ type: 'upgradeDue', done }) === 'accepted') this.#phase = 'proposed';
  }

  #isDue(): boolean {
    const { host, log } = this.#parts;
    const { hosts, charter, upgrade } = log.machine;
    if (!log.hasCaughtUp || charter.carried !== null) return false;
    if (hosts.get(host)?.seat !== 'voter' || upgrade.waitsFor().length > 0) return false;
    // Wait until no removed host is still a voter. It may run an older release, and the upgrade
    // would cut its links while its vote is still needed.
    const { status } = log;
    return status?.isReconfiguring !== true && log.group().voters.every((each) => hosts.has(each));
  }
}
