/**
 * The embedder's documents, as part of the replicated state. They have a quota of their own, apart
 * from dwcp's documents in `../documents.ts`.
 *
 * A write is not idempotent, and the engines' sessions do not outlast an era. So the state keeps a
 * receipt for each host's latest batch, and ignores that batch and all earlier ones from then on.
 */

import {
  type BatchCommand,
  type BatchId,
  type BatchReceipt,
  COLLECTION_LIMITS,
  type DocumentChangeListener,
  type DocumentVersion,
  type DocumentWrite,
  RECOVERY_REVISION_GAP,
  type WriteResult,
} from '../../../ports/ownership/collections.ts';
import { utf8Length } from '../../../util/utf8.ts';
import { type ByteReader, ByteWriter } from '../bytes.ts';
import { DocumentDrafts } from '../drafts.ts';
import type { EraVoting } from '../era-voting.ts';
import type { DataFormat } from '../formats.ts';
import type { HostTable } from '../hosts.ts';
import {
  readLongKeyDraft,
  readReceipt,
  transactionsOf,
  writeLongKeyDraft,
  writeReceipt,
} from './codec.ts';
import type { LeaseContext, Leases } from './leases.ts';
import { originOf } from './origin.ts';

export interface CollectionsContext extends LeaseContext {
  readonly format: () => DataFormat;
}

export class Collections {
  /** Called for each change, in log order. A snapshot reports only its net changes. */
  onChange: DocumentChangeListener | null = null;
  readonly #hosts: HostTable;
  readonly #eraVoting: EraVoting;
  readonly #drafts: DocumentDrafts;
  readonly #leases: Leases;
  readonly #cluster: CollectionsContext;
  /** In the order of their revisions. */
  #documentsByKey = new Map<string, DocumentVersion>();
  #lastReceiptByHost = new Map<string, BatchReceipt>();
  /** Replicas encode their whole state every few hundred entries, to compare digests. */
  readonly #encodingCache = new WeakMap<DocumentVersion, Uint8Array>();
  #lastRevision = 0;
  #sizeBytes = 0;

  constructor(hosts: HostTable, eraVoting: EraVoting, leases: Leases, cluster: CollectionsContext) {
    this.#leases = leases;
    this.#cluster = cluster;
    this.#hosts = hosts;
    this.#eraVoting = eraVoting;
    this.#drafts = new DocumentDrafts(hosts);
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /** The position of the latest change. */
  get lastRevision(): number {
    return this.#lastRevision;
  }

  /** The position that precedes the first change, if that is made now. */
  get origin(): number {
    const { format, clusterId, forcedRecoveryCount } = this.#cluster;
    if (format().hasUniquePositions) return originOf(clusterId() ?? '');
    // Even before the first write, a log that a recovery replaced may have used revisions.
    return forcedRecoveryCount() * RECOVERY_REVISION_GAP;
  }

  get byKey(): ReadonlyMap<string, DocumentVersion> {
    return this.#documentsByKey;
  }

  /** Null unless this batch is the latest of `host` that was applied. */
  resultsOf(host: string, batch: BatchId): readonly WriteResult[] | null {
    const receipt = this.#lastReceiptByHost.get(host);
    return receipt !== undefined && compareBatchIds(receipt, batch) === 0 ? receipt.results : null;
  }

  apply(batch: BatchCommand): void {
    const { host, bootCount, sequence, writes } = batch;
    const lastReceipt = this.#lastReceiptByHost.get(host);
    if (lastReceipt !== undefined && compareBatchIds(batch, lastReceipt) <= 0) return;
    const results = transactionsOf(writes).flatMap((transaction) => {
      const verdict = this.#commit(host, transaction);
      return transaction.map(({ key }) => ({ verdict, revision: this.#revisionOf(key) }));
    });
    this.#lastReceiptByHost.set(host, { bootCount, sequence, results });
  }

  /** A host that rejoined with an empty data directory counts its starts from the beginning. */
  onHostStarted(host: string, bootCount: number): void {
    if (bootCount <= (this.#lastReceiptByHost.get(host)?.bootCount ?? 0))
      this.#lastReceiptByHost.delete(host);
  }

  forgetDismissedHosts(): void {
    for (const host of this.#lastReceiptByHost.keys()) {
      if (!this.#hosts.has(host)) this.#lastReceiptByHost.delete(host);
    }
  }

  /**
   * For a forced recovery: gives every document a revision that no caller can have seen. The lost
   * log may have used the same numbers for other values.
   */
  renumberRevisions(): void {
    if (this.#lastRevision > 0) this.#lastRevision += RECOVERY_REVISION_GAP;
    this.#drafts.all = [];
    for (const [key, { text }] of [...this.#documentsByKey]) this.#store([{ key, text }]);
  }

  /** Reports how the documents differ from `before`: deletions first, then in log order. */
  reportChangesSince(before: ReadonlyMap<string, DocumentVersion>): void {
    for (const key of before.keys())
      if (!this.#documentsByKey.has(key)) this.onChange?.(key, null, null);
    for (const [key, current] of this.#documentsByKey) {
      if (current.revision !== before.get(key)?.revision) this.onChange?.(key, current, null);
    }
  }

  /** Applies all of the writes, or none. */
  #commit(host: string, writes: readonly DocumentWrite[]): WriteResult['verdict'] {
    if (writes.some(({ ifHeld }) => ifHeld !== undefined && !this.#leases.isHeld(ifHeld)))
      return 'leaseLost';
    const { key } = writes[0] as DocumentWrite;
    this.#drafts.withdraw(key, host);
    if (
      writes.some(
        (each) => each.ifRevision !== null && each.ifRevision !== this.#revisionOf(each.key),
      )
    )
      return 'conflict';
    const changes = writes.filter(
      (each) => each.text !== null || this.#documentsByKey.has(each.key),
    );
    if (changes.length === 0) return 'written';
    if (this.#eraVoting.era.engine === 'pbft') {
      // A voter that comes after the first f + 1 finds its writes already in effect.
      if (changes.every((each) => each.ifRevision === null && each.text === this.#textOf(each.key)))
        return 'written';
      const draft = { host, key, revision: this.#revisionOf(key), text: draftTextOf(writes) };
      const refusal = this.#drafts.submit(draft);
      if (refusal !== null) return refusal;
    }
    let [sizeBytes, count] = [this.#sizeBytes, this.#documentsByKey.size];
    for (const { key, text } of changes) {
      sizeBytes += documentBytes(key, text) - documentBytes(key, this.#textOf(key));
      count += Number(text !== null) - Number(this.#documentsByKey.has(key));
    }
    const { totalBytes, documents } = COLLECTION_LIMITS;
    if (sizeBytes > totalBytes || count > documents) return 'full';
    this.#sizeBytes = sizeBytes;
    for (const write of writes) this.#drafts.forget(write.key);
    this.#store(changes);
    return 'written';
  }

  #revisionOf(key: string): number {
    return this.#documentsByKey.get(key)?.revision ?? 0;
  }

  #textOf(key: string): string | null {
    return this.#documentsByKey.get(key)?.text ?? null;
  }

  /** Each change has a position of its own, and the last one is the revision of all. */
  #store(changes: readonly Pick<DocumentWrite, 'key' | 'text'>[]): void {
    this.#lastRevision ||= this.origin;
    const { hasUniquePositions } = this.#cluster.format();
    const revision = this.#lastRevision + changes.length;
    for (const { key, text } of changes) {
      this.#lastRevision += 1;
      const at = this.#lastRevision;
      const position = hasUniquePositions && at < revision && { at };
      const current = text === null ? null : { revision, text, ...position };
      this.#documentsByKey.delete(key);
      if (current !== null) this.#documentsByKey.set(key, current);
      this.onChange?.(key, current, at);
    }
  }

  /** Writes the last section of a snapshot, or nothing if no embedder has used documents. */
  write(writer: ByteWriter): void {
    if (this.#lastRevision === 0 && this.#lastReceiptByHost.size + this.#drafts.all.length === 0)
      return;
    writer.number(this.#lastRevision);
    writer.list([...this.#documentsByKey], ([key, current]) =>
      writer.append(this.#encode(key, current)),
    );
    writer.list([...this.#lastReceiptByHost], ([host, receipt]) =>
      writeReceipt(writer.name(host), receipt),
    );
    writer.list(this.#drafts.all, (draft) => writeLongKeyDraft(writer, draft));
    if (!this.#cluster.format().hasUniquePositions) return;
    writer.list([...this.#documentsByKey.values()], ({ revision, at = revision }) =>
      writer.byte(revision - at),
    );
  }

  #encode(key: string, current: DocumentVersion): Uint8Array {
    const bytes =
      this.#encodingCache.get(current) ??
      new ByteWriter().document(key).number(current.revision).document(current.text).finish();
    this.#encodingCache.set(current, bytes);
    return bytes;
  }

  read(reader: ByteReader): void {
    const before = this.#documentsByKey;
    const isSectionAbsent = reader.isWhole;
    const list = <T>(read: () => T): T[] => (isSectionAbsent ? [] : reader.list(read));
    this.#lastRevision = isSectionAbsent ? 0 : reader.number();
    this.#documentsByKey = new Map(
      list(() => [reader.document(), { revision: reader.number(), text: reader.document() }]),
    );
    this.#lastReceiptByHost = new Map(list(() => [reader.name(), readReceipt(reader)]));
    this.#drafts.all = list(() => readLongKeyDraft(reader));
    if (!isSectionAbsent && this.#cluster.format().hasUniquePositions) this.#readPositions(reader);
    this.#sizeBytes = [...this.#documentsByKey].reduce(
      (sum, [key, { text }]) => sum + documentBytes(key, text),
      0,
    );
    this.reportChangesSince(before);
  }

  #readPositions(reader: ByteReader): void {
    const distances = reader.list(() => reader.byte());
    for (const [index, [key, current]] of [...this.#documentsByKey].entries()) {
      const distance = distances[index] ?? 0;
      if (distance > 0)
        this.#documentsByKey.set(key, { ...current, at: current.revision - distance });
    }
  }
}

function compareBatchIds(a: BatchId, b: BatchId): number {
  return a.bootCount - b.bootCount || a.sequence - b.sequence;
}

/** Voters consent to a transaction as a whole, with its conditions. No document's JSON looks like this. */
function draftTextOf(writes: readonly DocumentWrite[]): string | null {
  if (writes.length === 1) return writes[0]?.text ?? null;
  return writes
    .map(({ key, ifRevision, text }) => `#${JSON.stringify(key)} ${ifRevision} ${text ?? ''}`)
    .join('\n');
}

function documentBytes(key: string, text: string | null): number {
  return text === null ? 0 : utf8Length(key) + utf8Length(text);
}
