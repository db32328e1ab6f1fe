/**
 * Upgrades the data format of the cluster's replicated log. One entry enables the rules of the
 * highest format that every host supports. Format 3 gives the cluster its id, and format 4 adds
 * the wanted states of VMs and a larger quota of documents. Format 5 adds leases. It begins with
 * the first command about a lease, so a cluster without elections stays at format 4.
 *
 * Until that entry, every replica must have the same state and give the same results as one that
 * runs an older release. An agent therefore announces its release inside the nonce that it logs at
 * each start, which older releases store without interpreting. An upgrade entry that comes too
 * early is rejected just as older releases reject any unknown command.
 */

import { UPGRADED_NONCE_PREFIX } from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';

/**
 * Each agent writes a nonce to the replicated log when it starts. This prefix in the nonce shows
 * that the agent supports data format 3. Nonces of format 2 never have it, because they have only
 * hexadecimal digits after `UPGRADED_NONCE_PREFIX`.
 */
const FORMAT_3_NONCE_PREFIX = `${UPGRADED_NONCE_PREFIX}v3`;
/** Ends the nonce of an agent that supports format 4, and precedes the id in its snapshots. */
const FORMAT_4_NONCE_MARKER = '.v4';
/** Precedes the mark of format 4 in a nonce, and replaces it in a snapshot with leases. */
const FORMAT_5_NONCE_MARKER = '.v5';
/** The highest format that this release supports. */
export const LATEST_FORMAT = 5;
export const DIRECTORY_ID_BYTES = 8;
export const NONCE_BYTES = 8;
/** The mark of format 5 takes the place of the other random digits. */
const NONCE_RANDOM_DIGITS = 2 * NONCE_BYTES - FORMAT_5_NONCE_MARKER.length;
const CLUSTER_ID_PATTERN = /^[0-9a-f]{32}$/;

/** The nonce of one start of an agent. `directoryId` is random, and the same for all starts on one data directory. */
export function buildStartNonce(directoryId: string, random: string): string {
  const digits = random.slice(0, NONCE_RANDOM_DIGITS);
  return `${FORMAT_3_NONCE_PREFIX}${directoryId}.${digits}${FORMAT_5_NONCE_MARKER}${FORMAT_4_NONCE_MARKER}`;
}

/**
 * Extracts the data directory's id from the nonce that an agent logs when it starts. Null if an
 * older release made the nonce.
 */
export function directoryIdOf(nonce: string): string | null {
  const end = nonce.indexOf('.');
  return nonce.startsWith(FORMAT_3_NONCE_PREFIX) && end > 0
    ? nonce.slice(FORMAT_3_NONCE_PREFIX.length, end)
    : null;
}

/**
 * The cluster id that an agent proposes: the random digits of the nonce that it logged when it
 * started, filled up to 128 bits.
 */
export function clusterIdFromNonce(nonce: string): string {
  const rest = nonce.slice(FORMAT_3_NONCE_PREFIX.length).replace(FORMAT_4_NONCE_MARKER, '');
  return rest.replace(FORMAT_5_NONCE_MARKER, '000').replace('.', '');
}

export function supportsFormat4(nonce: string): boolean {
  return nonce.endsWith(FORMAT_4_NONCE_MARKER);
}

function supportsLeases(nonce: string): boolean {
  return nonce.endsWith(FORMAT_5_NONCE_MARKER + FORMAT_4_NONCE_MARKER);
}

export function isClusterId(text: string): boolean {
  return CLUSTER_ID_PATTERN.test(text);
}

/** Every host of the cluster, with the nonce of its last start; null for a host that never started. */
export type HostNonceLister = () => readonly (readonly [host: string, nonce: string | null])[];

export class FormatUpgrade {
  readonly #listHostNonces: HostNonceLister;
  #clusterId: string | null = null;
  #hasReachedFormat4 = false;
  #areLeasesEnabled = false;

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

  /** Whether the cluster has reached format 4, the latest to which it upgrades by itself. */
  get hasReachedFormat4(): boolean {
    return this.#hasReachedFormat4;
  }

  get areLeasesEnabled(): boolean {
    return this.#areLeasesEnabled;
  }

  /** The format in use. It is meaningful once the cluster has an id. */
  get format(): number {
    if (this.#areLeasesEnabled) return 5;
    return this.#hasReachedFormat4 ? 4 : 3;
  }

  /** Whether every host can apply a command about leases. */
  get canAllHostsApplyLeases(): boolean {
    return (
      this.#areLeasesEnabled ||
      (this.#hasReachedFormat4 && this.hostsWithoutLeaseSupport().length === 0)
    );
  }

  /** The hosts whose release may lack leases, including those that never started. */
  hostsWithoutLeaseSupport(): readonly string[] {
    return this.#listHostNonces().flatMap(([host, nonce]) =>
      supportsLeases(nonce ?? '') ? [] : host,
    );
  }

  enableLeases(): void {
    this.#areLeasesEnabled = true;
  }

  /**
   * The hosts whose release may lack the next format. This includes hosts that never started, whose
   * release is unknown.
   */
  hostsBlockingUpgrade(): readonly string[] {
    if (this.#hasReachedFormat4) return [];
    const supportsNextFormat = (nonce: string): boolean =>
      this.#clusterId === null ? directoryIdOf(nonce) !== null : supportsFormat4(nonce);
    return this.#listHostNonces().flatMap(([host, nonce]) =>
      supportsNextFormat(nonce ?? '') ? [] : host,
    );
  }

  /** Upgrades as far as every host allows. A cluster that has an id keeps it. */
  apply(identity: string): void {
    if (!isClusterId(identity) || this.hostsBlockingUpgrade().length > 0) return;
    this.#clusterId ??= identity;
    this.#hasReachedFormat4 = this.hostsBlockingUpgrade().length === 0;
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
    if (this.#clusterId === null) return true;
    if (this.#hasReachedFormat4 && !supportsFormat4(nonce)) return false;
    if (this.#areLeasesEnabled && !supportsLeases(nonce)) return false;
    const directoryId = directoryIdOf(nonce);
    return directoryId !== null && directoryId === directoryIdOf(lastNonce ?? nonce);
  }

  /** Writes the cluster's id to a snapshot. Call it only after the upgrade has been applied. */
  write(writer: ByteWriter): void {
    if (this.#hasReachedFormat4)
      writer.name(this.#areLeasesEnabled ? FORMAT_5_NONCE_MARKER : FORMAT_4_NONCE_MARKER);
    writer.name(this.#clusterId ?? '');
  }

  /**
   * Restores the cluster's id from a snapshot. A snapshot that ends before this section predates
   * the upgrade.
   */
  read(reader: ByteReader): void {
    const first = reader.isWhole ? null : reader.name();
    this.#areLeasesEnabled = first === FORMAT_5_NONCE_MARKER;
    this.#hasReachedFormat4 = this.#areLeasesEnabled || first === FORMAT_4_NONCE_MARKER;
    this.#clusterId = this.#hasReachedFormat4 ? reader.name() : first;
  }
}
