/**
 * The data format of the cluster's replicated log, and the id that it gets with format 3. One entry
 * enables the rules of the highest format that every host supports. An entry that comes too early is
 * refused like an unknown command.
 */

import type { DocumentWrite } from '../../ports/ownership/collections.ts';
import type { OwnershipCommand } from '../../ports/ownership/types.ts';
import { DwcpError } from '../../util/errors.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { type DataFormat, FORMAT_2, FORMAT_3, FORMAT_5, FORMATS } from './formats.ts';
import { directoryIdOf } from './start-nonce.ts';

const CLUSTER_ID_PATTERN = /^[0-9a-f]{32}$/;

export function isClusterId(text: string): boolean {
  return CLUSTER_ID_PATTERN.test(text);
}

/** Every host of the cluster, with the nonce of its last start; null for a host that never started. */
export type HostNonceLister = () => readonly (readonly [host: string, nonce: string | null])[];

export class FormatUpgrade {
  readonly #listHostNonces: HostNonceLister;
  #clusterId: string | null = null;
  #format = FORMAT_2;

  constructor(listHostNonces: HostNonceLister) {
    this.#listHostNonces = listHostNonces;
  }

  /**
   * The cluster's id. It is random, so that a second bootstrap with the same hosts gets another.
   * Null until the upgrade is in the log, and changed only by a forced recovery.
   */
  get identity(): string | null {
    return this.#clusterId;
  }

  get format(): DataFormat {
    return this.#format;
  }

  /** The next format to which the cluster upgrades by itself, or null. */
  get nextFormat(): DataFormat | null {
    const current = this.#format.number;
    return FORMATS.find(({ number, isAutomatic }) => number > current && isAutomatic) ?? null;
  }

  /** The hosts whose last start lacked support for `format`, and those that never started. */
  hostsWithout(format: DataFormat): readonly string[] {
    return this.#listHostNonces().flatMap(([host, nonce]) =>
      format.isSupportedBy(nonce ?? '') ? [] : host,
    );
  }

  hostsBlockingUpgrade(): readonly string[] {
    const { nextFormat } = this;
    return nextFormat === null ? [] : this.hostsWithout(nextFormat);
  }

  /** Upgrades as far as every host allows. A cluster that has an id keeps it. */
  apply(identity: string): void {
    if (!isClusterId(identity)) return;
    while (this.nextFormat !== null && this.hostsBlockingUpgrade().length === 0) {
      this.#clusterId ??= identity;
      this.#format = this.nextFormat;
    }
  }

  supportsWrites(writes: readonly DocumentWrite[]): boolean {
    const { hasLeases, hasTransactions } = this.format;
    return writes.every(
      ({ ifHeld, joinsPrevious }) => (hasLeases || !ifHeld) && (hasTransactions || !joinsPrevious),
    );
  }

  /** False for a command that the cluster's data format lacks. */
  supportsCommand(command: OwnershipCommand): boolean {
    const { format } = this;
    if (command.event !== undefined && !format.hasEvents) return false;
    if (command.event?.kind && !format.eventKinds.includes(command.event.kind)) return false;
    if (command.ifHeld !== undefined && !format.hasGuards) return false;
    switch (command.type) {
      case 'upgrade':
        return format.hasIdentity;
      case 'ran':
        return format.hasHistories;
      case 'register':
        return format.movesStoppedVms || command.staysStopped !== true;
      case 'prepare':
        return format.hasHistories || command.copiesDisks !== true;
      case 'batch':
        return format.hasCollections && this.supportsWrites(command.writes);
      case 'ended':
      case 'waits':
        return format.hasWantedStates;
      case 'leases':
        return this.canUse(FORMAT_5);
      case 'report':
        return format.hasEvents;
      case 'renew':
        return format.hasHostLeases;
      case 'suspend':
      case 'presence':
        return format.hasSuspensions;
      case 'claim':
        return format.hasHostLeases || command.expiredRenewal === undefined;
      default:
        return true;
    }
  }

  /** Whether a format that begins at its first use is in effect, or may begin now. */
  canUse(format: DataFormat): boolean {
    const stepsAway = format.number - this.#format.number;
    return stepsAway <= 0 || (stepsAway === 1 && this.hostsWithout(format).length === 0);
  }

  /** Call it only if `canUse` allows it. */
  use(format: DataFormat): void {
    if (format.number > this.#format.number) this.#format = format;
  }

  /** A forced recovery makes another cluster, whose log may lack commits of the old one. */
  replaceClusterId(identity: string): void {
    this.#clusterId = identity;
  }

  /**
   * Whether an agent may start with this nonce. After the upgrade, it must support the format
   * and use the same data directory as at its last start.
   */
  acceptsNonce(nonce: string, lastNonce: string | null): boolean {
    if (!this.#format.hasIdentity) return true;
    if (!this.#format.isSupportedBy(nonce)) return false;
    const directoryId = directoryIdOf(nonce);
    return directoryId !== null && directoryId === directoryIdOf(lastNonce ?? nonce);
  }

  /** Writes the format and the cluster's id to a snapshot. Call it only once there is an id. */
  write(writer: ByteWriter): void {
    const { snapshotMark } = this.#format;
    if (snapshotMark !== null) writer.name(snapshotMark);
    writer.name(this.#clusterId ?? '');
  }

  /** A snapshot of format 2 ends before this section, and one of format 3 has only the id. */
  read(reader: ByteReader): void {
    if (reader.isWhole) {
      this.#format = FORMAT_2;
      this.#clusterId = null;
      return;
    }
    const first = reader.name();
    const marked = FORMATS.find(({ snapshotMark }) => snapshotMark === first);
    this.#format = marked ?? FORMAT_3;
    this.#clusterId = marked ? reader.name() : first;
  }
}

/** `what` needs a data format that the cluster lacks, because `hosts` are down or never started. */
export function formatPendingError(what: string, hosts: readonly string[]): DwcpError {
  const names = hosts.join(', ') || 'every host';
  const why = `the cluster's data format is not upgraded until dwcp 0.4.0 or later has run on ${names}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `cannot ${what} yet: ${why}`, {
    hint: 'Start the agents there, or remove a dead host with: dwcp group remove',
  });
}
