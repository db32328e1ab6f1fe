/**
 * Holds the latest signed resource report ("record") of each host. It also keeps checksums over
 * buckets of hosts, which two hosts compare to find the records on which they differ.
 */
import { hashNameAndCount, nameHash } from '../membership/name-hash.ts';

/**
 * Identifies one version of a host's resource report. Only that host writes it, so the higher
 * version always wins and nothing needs merging.
 */
export interface RecordVersion {
  readonly host: string;
  readonly version: number;
}

export interface SignedRecord extends RecordVersion {
  readonly body: Uint8Array;
  readonly proof: Uint8Array;
}

export interface LocalRecord extends SignedRecord {
  /** When the record was written, on the clock of the host that holds it. */
  readonly writtenUs: number;
}

interface HashedRecord {
  readonly record: LocalRecord;
  readonly hostHash: number;
  readonly fingerprint: number;
}

const encoder = new TextEncoder();

export function recordBytesToSign({
  host,
  version,
  body,
}: Omit<SignedRecord, 'proof'>): Uint8Array {
  const head = encoder.encode(`dwcp-record-1\n${host}\n${version}\n`);
  const text = new Uint8Array(head.length + body.length);
  text.set(head);
  text.set(body, head.length);
  return text;
}

export class RecordTable {
  readonly #rows = new Map<string, HashedRecord>();
  /**
   * The per-bucket checksums, updated on every change. They are recomputed only when a different
   * bucket count is requested, which is rare because all hosts normally use the same.
   */
  #bucketChecksums: number[] = [0];

  get(host: string): LocalRecord | null {
    return this.#rows.get(host)?.record ?? null;
  }

  isNewer({ host, version }: RecordVersion): boolean {
    return version > (this.get(host)?.version ?? 0);
  }

  set(record: LocalRecord): void {
    const { host, version } = record;
    const previousRow = this.#rows.get(host);
    const hostHash = previousRow?.hostHash ?? nameHash(host, 0) >>> 2;
    const fingerprint = hashNameAndCount(host, version) | 0;
    this.#rows.set(host, { record, hostHash, fingerprint });
    this.#addToBucketChecksum(hostHash, fingerprint - (previousRow?.fingerprint ?? 0));
  }

  keepOnly(isKept: (host: string) => boolean): void {
    for (const [host, { hostHash, fingerprint }] of this.#rows) {
      if (isKept(host)) continue;
      this.#rows.delete(host);
      this.#addToBucketChecksum(hostHash, -fingerprint);
    }
  }

  /** One checksum per bucket. A host's bucket is determined by the hash of its name. */
  digest(bucketCount: number): readonly number[] {
    if (this.#bucketChecksums.length !== bucketCount) {
      this.#bucketChecksums = new Array<number>(bucketCount).fill(0);
      for (const { hostHash, fingerprint } of this.#rows.values())
        this.#addToBucketChecksum(hostHash, fingerprint);
    }
    return [...this.#bucketChecksums];
  }

  #addToBucketChecksum(hostHash: number, amount: number): void {
    const bucket = hostHash % this.#bucketChecksums.length;
    this.#bucketChecksums[bucket] = ((this.#bucketChecksums[bucket] ?? 0) + amount) | 0;
  }

  recordsInBuckets(buckets: readonly number[], bucketCount: number): readonly LocalRecord[] {
    const wantedBuckets = new Set(buckets);
    const matchingRecords: LocalRecord[] = [];
    for (const { hostHash, record } of this.#rows.values()) {
      if (wantedBuckets.has(hostHash % bucketCount)) matchingRecords.push(record);
    }
    return matchingRecords;
  }
}
