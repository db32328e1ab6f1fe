/**
 * The leases of the embedder's elections, as part of the replicated state.
 *
 * The log knows no time. A host takes a lease over by naming the revision that it has watched for
 * long enough, and every renewal makes a new revision. A token is the revision that began a term,
 * so none is used twice.
 */

import type { Lease } from '../../../ports/lease.ts';
import {
  LEASE_LIMITS,
  type LeaseChange,
  type LeaseCommand,
  type LeaseRecord,
  RECOVERY_REVISION_GAP,
} from '../../../ports/ownership/collections.ts';
import type { ByteReader, ByteWriter } from '../bytes.ts';

export interface LeaseContext {
  readonly clusterId: () => string | null;
  /** Counts the forced recoveries that this state has been through. */
  readonly forcedRecoveryCount: () => number;
}

export class Leases {
  readonly #cluster: LeaseContext;
  #leasesByName = new Map<string, LeaseRecord>();
  #lastRevision = 0;

  constructor(cluster: LeaseContext) {
    this.#cluster = cluster;
  }

  /** The same object until the lease changes. */
  get(name: string): LeaseRecord | null {
    return this.#leasesByName.get(name) ?? null;
  }

  holderOf(name: string): string | null {
    return this.get(name)?.host ?? null;
  }

  isHeld({ name, token, cluster }: Lease): boolean {
    const lease = this.get(name);
    return lease?.token === token && lease.host !== null && cluster === this.#cluster.clusterId();
  }

  hasCapacityFor(name: string): boolean {
    const fits = this.#leasesByName.has(name) || this.#leasesByName.size < LEASE_LIMITS.leases;
    return fits || this.#firstRevokedName() !== undefined;
  }

  apply(command: LeaseCommand): void {
    for (const change of command.changes) this.#applyLeaseChange(command, change);
  }

  /** Ends the terms of these hosts. The records stay, so that candidates still wait their time. */
  revoke(isHostGone: (host: string) => boolean): void {
    for (const [name, lease] of this.#leasesByName) {
      if (lease.host !== null && isHostGone(lease.host))
        this.#leasesByName.set(name, { ...lease, host: null });
    }
  }

  /** For a forced recovery: the lost log may have had later terms, and later renewals. */
  renumberForRecovery(): void {
    if (this.#lastRevision > 0) this.#lastRevision += RECOVERY_REVISION_GAP;
    for (const [name, lease] of this.#leasesByName) {
      this.#leasesByName.set(name, { ...lease, host: null, revision: this.#nextRevision() });
    }
  }

  #applyLeaseChange({ host, sequence }: LeaseCommand, change: LeaseChange): void {
    const { name } = change;
    const lease = this.get(name);
    const isHolder = lease?.host === host;
    // A repeated or overtaken command must not end the term that a later one began.
    if (isHolder && sequence <= lease.sequence) return;
    if (change.type === 'release') {
      if (isHolder) this.#leasesByName.delete(name);
    } else if (change.type === 'renew') {
      if (!isHolder || lease.token !== change.token) return;
      this.#leasesByName.set(name, { ...lease, sequence, revision: this.#nextRevision() });
    } else if (
      lease === null ? this.#tryFreeLeaseSlot() : isHolder || lease.revision === change.ifRevision
    ) {
      const token = this.#nextRevision();
      this.#leasesByName.set(name, { host, token, revision: token, sequence, ttlMs: change.ttlMs });
    }
  }

  /** A revoked lease for which no host is a candidate would otherwise keep its place forever. */
  #tryFreeLeaseSlot(): boolean {
    if (this.#leasesByName.size < LEASE_LIMITS.leases) return true;
    const revokedName = this.#firstRevokedName();
    return revokedName !== undefined && this.#leasesByName.delete(revokedName);
  }

  #firstRevokedName(): string | undefined {
    for (const [name, { host }] of this.#leasesByName) if (host === null) return name;
    return undefined;
  }

  #nextRevision(): number {
    // Even before the first lease, a log that a recovery replaced may have used tokens.
    this.#lastRevision ||= this.#cluster.forcedRecoveryCount() * RECOVERY_REVISION_GAP;
    this.#lastRevision += 1;
    return this.#lastRevision;
  }

  /** The map's order follows from the log, so it is the same on every replica. */
  write(writer: ByteWriter): void {
    writer.number(this.#lastRevision);
    writer.list([...this.#leasesByName], ([name, { host, token, revision, sequence, ttlMs }]) => {
      writer.name(name).optional(host, (each) => writer.name(each));
      writer.number(token).number(revision).number(sequence).number(ttlMs);
    });
  }

  /** `reader` is null for a snapshot without leases. */
  read(reader: ByteReader | null): void {
    this.#lastRevision = reader?.number() ?? 0;
    this.#leasesByName = new Map(
      reader?.list(() => [reader.name(), readLeaseRecord(reader)] as const),
    );
  }
}

function readLeaseRecord(reader: ByteReader): LeaseRecord {
  return {
    host: reader.optional(() => reader.name()),
    token: reader.number(),
    revision: reader.number(),
    sequence: reader.number(),
    ttlMs: reader.number(),
  };
}
