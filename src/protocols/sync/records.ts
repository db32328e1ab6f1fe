/**
 * Spreads host records by push-pull anti-entropy. In each round a host compares its table with that
 * of one random peer:
 *
 *   digest -->
 *   <-- versions in the buckets that differ
 *   newer records, and requests -->
 *   <-- requested records
 *
 * The exchange is stateless, so a lost message costs only one round.
 */
import type { HostSigner } from '../../ports/group/host-signer.ts';
import type { RandomStream } from '../../ports/random.ts';
import { type LocalRecord, RecordTable, recordBytesToSign } from './record-table.ts';
import type {
  RecordEffect,
  RecordInput,
  RecordMessage,
  TransmittedRecord,
} from './record-types.ts';

export interface HostRecordGossipOptions {
  readonly self: string;
  /** How often this host has started. */
  readonly bootCount: number;
  readonly hostSigner: HostSigner;
  readonly random: RandomStream;
}

/**
 * The time between two rounds of anti-entropy, in which a host compares its table with a peer's.
 */
export const GOSSIP_ROUND_INTERVAL_US = 2_000_000;
/** The most records per message, because their signatures are verified in one event loop turn. */
export const RECORDS_PER_MESSAGE_MAX = 64;
export const BUCKETS_MAX = 1_024;

const VERSIONS_PER_BOOT = 2 ** 28;
const RENEWAL_INTERVAL_MIN_US = 10_000_000;
const RENEWAL_INTERVAL_PER_HOST_US = 1_000_000;
const UPDATES_PER_RENEWAL_MAX = 10;
const RENEWALS_UNTIL_STALE = 3;
/**
 * How many peers a host sends its new status report to at once, without waiting for the periodic
 * exchange.
 */
const PUSH_FAN_OUT_MAX = 12;

/**
 * How often a host republishes its status report. The interval grows with the cluster, so that each
 * host receives about one report per second when nothing changes.
 */
function renewalIntervalUs(hosts: number): number {
  return Math.max(RENEWAL_INTERVAL_MIN_US, hosts * RENEWAL_INTERVAL_PER_HOST_US);
}

/** Whether the record was written before the agent's start with that number. */
export function predatesBoot({ version }: LocalRecord, bootCount: number): boolean {
  return version < bootCount * VERSIONS_PER_BOOT;
}

export class HostRecordGossip {
  readonly #options: HostRecordGossipOptions;
  readonly #table = new RecordTable();
  #hosts: ReadonlySet<string> = new Set();
  #peers: readonly string[] = [];
  #ownRecordVersion: number;
  /**
   * The fraction of the republishing interval to wait. It is random the first time and 1 after
   * that, so that hosts which started together do not all republish at once.
   */
  #renewalIntervalFraction = 1;
  #nowUs = 0;

  constructor(options: HostRecordGossipOptions) {
    this.#options = options;
    this.#ownRecordVersion = options.bootCount * VERSIONS_PER_BOOT;
  }

  get(host: string): LocalRecord | null {
    return this.#table.get(host);
  }

  isStale({ writtenUs }: LocalRecord, nowUs: number): boolean {
    return nowUs - writtenUs > RENEWALS_UNTIL_STALE * renewalIntervalUs(this.#hosts.size);
  }

  step(input: RecordInput & { readonly nowUs: number }): readonly RecordEffect[] {
    this.#nowUs = input.nowUs;
    switch (input.type) {
      case 'hosts':
        this.#hosts = input.hosts;
        this.#table.keepOnly((host) => host === this.#options.self || input.hosts.has(host));
        return [];
      case 'peers':
        this.#peers = input.peers;
        return [];
      case 'round':
        return [
          ...(this.#isOwnRecordDue(input.isSignificantChange) ? this.#write(input.body) : []),
          ...this.#startAntiEntropy(),
        ];
      case 'announce':
        return this.#write(input.body);
      case 'received':
        return this.#hosts.has(input.from) ? this.#onMessage(input.from, input.message) : [];
    }
  }

  #isOwnRecordDue(isSignificantChange: boolean): boolean {
    const ownRecord = this.get(this.#options.self);
    if (ownRecord?.version !== this.#ownRecordVersion) return true;
    const share = Math.min(
      this.#renewalIntervalFraction,
      isSignificantChange ? 1 / UPDATES_PER_RENEWAL_MAX : 1,
    );
    return this.#nowUs - ownRecord.writtenUs >= share * renewalIntervalUs(this.#hosts.size);
  }

  #write(body: Uint8Array): readonly RecordEffect[] {
    const { self: host, hostSigner, random } = this.#options;
    this.#renewalIntervalFraction = this.get(host) === null ? random.below(1_000) / 1_000 : 1;
    this.#ownRecordVersion += 1;
    const unsignedRecord = { host, version: this.#ownRecordVersion, body };
    const record = {
      ...unsignedRecord,
      proof: hostSigner.sign(recordBytesToSign(unsignedRecord)),
      writtenUs: this.#nowUs,
    };
    this.#table.set(record);
    return this.#memberPeers()
      .slice(0, PUSH_FAN_OUT_MAX)
      .flatMap((peer) => this.#sendRecords(peer, [record], []));
  }

  #memberPeers(): readonly string[] {
    return this.#peers.filter((peer) => this.#hosts.has(peer));
  }

  #startAntiEntropy(): readonly RecordEffect[] {
    const peers = this.#memberPeers();
    const to = peers[this.#options.random.below(Math.max(1, peers.length))];
    if (to === undefined) return [];
    // More buckets make this checksum message larger, and fewer make the reply's version lists
    // longer. A count proportional to the square root of the cluster size balances the two.
    const bucketCount = Math.min(BUCKETS_MAX, Math.ceil(6 * Math.sqrt(this.#hosts.size)));
    return [
      { type: 'send', to, message: { type: 'digest', sums: this.#table.digest(bucketCount) } },
    ];
  }

  #onMessage(from: string, message: RecordMessage): readonly RecordEffect[] {
    switch (message.type) {
      case 'digest':
        return this.#sendDifferingBuckets(from, message.sums);
      case 'versions': {
        const { buckets, bucketCount, versions } = message;
        const peerVersions = new Map(versions.map(({ host, version }) => [host, version]));
        const newerLocalRecords = this.#table
          .recordsInBuckets(buckets, bucketCount)
          .filter(({ host, version }) => version > (peerVersions.get(host) ?? 0));
        const missingVersions = versions.filter(
          (each) => this.#hosts.has(each.host) && this.#table.isNewer(each),
        );
        return this.#sendRecords(
          from,
          newerLocalRecords,
          missingVersions.map(({ host }) => host),
        );
      }
      case 'records': {
        const requestedRecords = message.wanted.flatMap((host) => this.get(host) ?? []);
        return [
          ...message.records.flatMap((record) => this.#onRecord(from, record)),
          ...this.#sendRecords(from, requestedRecords, []),
        ];
      }
    }
  }

  #sendDifferingBuckets(to: string, peerChecksums: readonly number[]): readonly RecordEffect[] {
    const bucketCount = peerChecksums.length;
    const localChecksums = this.#table.digest(bucketCount);
    const buckets = [...peerChecksums.keys()].filter(
      (bucket) => peerChecksums[bucket] !== localChecksums[bucket],
    );
    if (buckets.length === 0) return [];
    const versions = this.#table
      .recordsInBuckets(buckets, bucketCount)
      .map(({ host, version }) => ({ host, version }));
    return [{ type: 'send', to, message: { type: 'versions', bucketCount, buckets, versions } }];
  }

  #sendRecords(
    to: string,
    localRecords: readonly LocalRecord[],
    wanted: readonly string[],
  ): readonly RecordEffect[] {
    if (localRecords.length === 0 && wanted.length === 0) return [];
    const records = localRecords
      .slice(0, RECORDS_PER_MESSAGE_MAX)
      .map(({ host, version, body, proof, writtenUs }) => {
        return { host, version, body, proof, ageMs: Math.ceil((this.#nowUs - writtenUs) / 1_000) };
      });
    return [
      {
        type: 'send',
        to,
        message: { type: 'records', records, wanted: wanted.slice(0, RECORDS_PER_MESSAGE_MAX) },
      },
    ];
  }

  #onRecord(from: string, record: TransmittedRecord): readonly RecordEffect[] {
    const { self, hostSigner } = this.#options;
    const { host, version, body, proof, ageMs } = record;
    if (!this.#hosts.has(host) || !this.#table.isNewer(record)) return [];
    if (!hostSigner.isSignedBy(host, recordBytesToSign(record), proof))
      return [{ type: 'forged', from, host }];
    // A peer has a newer record of this host than we do, written before our disk was replaced. Do
    // not store it, but make sure that our next version is higher.
    if (host === self) this.#ownRecordVersion = Math.max(this.#ownRecordVersion, version);
    else this.#table.set({ host, version, body, proof, writtenUs: this.#nowUs - ageMs * 1_000 });
    return [];
  }
}
