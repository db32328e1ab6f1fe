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
import { type ByteReader, ByteWriter, utf8Length } from '../bytes.ts';
import { DocumentDrafts } from '../drafts.ts';
import type { EraVoting } from '../era-voting.ts';
import type { HostTable } from '../hosts.ts';
import { readLongKeyDraft, readReceipt, writeLongKeyDraft, writeReceipt } from './codec.ts';
import type { Leases } from './leases.ts';

export class Collections {
  /** Called for each change, in log order. A snapshot reports only its net changes. */
  onChange: DocumentChangeListener | null = null;
  readonly #hosts: HostTable;
  readonly #eraVoting: EraVoting;
  readonly #drafts: DocumentDrafts;
  readonly #leases: Leases;
  readonly #forcedRecoveryCount: () => number;
  /** In the order of their revisions. */
  #documentsByKey = new Map<string, DocumentVersion>();
  #lastReceiptByHost = new Map<string, BatchReceipt>();
  /** Replicas encode their whole state every few hundred entries, to compare digests. */
  readonly #encodingCache = new WeakMap<DocumentVersion, Uint8Array>();
  #lastRevision = 0;
  #sizeBytes = 0;

  /** `recoveryCount` counts the forced recoveries that this state has been through. */
  constructor(hosts: HostTable, eraVoting: EraVoting, leases: Leases, recoveryCount: () => number) {
    this.#leases = leases;
    this.#forcedRecoveryCount = recoveryCount;
    this.#hosts = hosts;
    this.#eraVoting = eraVoting;
    this.#drafts = new DocumentDrafts(hosts);
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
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
    const results = writes.map((write) => ({
      verdict: this.#write(host, write),
      revision: this.#documentsByKey.get(write.key)?.revision ?? 0,
    }));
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
    for (const [key, { text }] of [...this.#documentsByKey]) this.#store(key, text);
  }

  /** Reports how the documents differ from `before`: deletions first, then in log order. */
  reportChangesSince(before: ReadonlyMap<string, DocumentVersion>): void {
    for (const key of before.keys()) if (!this.#documentsByKey.has(key)) this.onChange?.(key, null);
    for (const [key, current] of this.#documentsByKey) {
      if (current.revision !== before.get(key)?.revision) this.onChange?.(key, current);
    }
  }

  #write(host: string, { key, text, ifRevision, ifHeld }: DocumentWrite): WriteResult['verdict'] {
    if (ifHeld !== undefined && !this.#leases.isHeld(ifHeld)) return 'leaseLost';
    const existingDocument = this.#documentsByKey.get(key);
    const revision = existingDocument?.revision ?? 0;
    this.#drafts.withdraw(key, host);
    if (ifRevision !== null && ifRevision !== revision) return 'conflict';
    if (existingDocument === undefined && text === null) return 'written';
    if (this.#eraVoting.era.engine === 'pbft') {
      // A voter that comes after the first f + 1 finds its write already in effect.
      if (ifRevision === null && text === existingDocument?.text) return 'written';
      const refusal = this.#drafts.submit({ host, key, revision, text });
      if (refusal !== null) return refusal;
    }
    const sizeBytes =
      this.#sizeBytes -
      documentBytes(key, existingDocument?.text ?? null) +
      documentBytes(key, text);
    const count = this.#documentsByKey.size + (existingDocument === undefined ? 1 : 0);
    const { totalBytes, documents } = COLLECTION_LIMITS;
    if (sizeBytes > totalBytes || count > documents) return 'full';
    this.#sizeBytes = sizeBytes;
    this.#drafts.forget(key);
    this.#store(key, text);
    return 'written';
  }

  #store(key: string, text: string | null): void {
    // Even before the first write, a log that a recovery replaced may have used revisions.
    this.#lastRevision ||= this.#forcedRecoveryCount() * RECOVERY_REVISION_GAP;
    this.#lastRevision += 1;
    const current = text === null ? null : { revision: this.#lastRevision, text };
    this.#documentsByKey.delete(key);
    if (current !== null) this.#documentsByKey.set(key, current);
    this.onChange?.(key, current);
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
    this.#sizeBytes = [...this.#documentsByKey].reduce(
      (sum, [key, { text }]) => sum + documentBytes(key, text),
      0,
    );
    this.reportChangesSince(before);
  }
}

function compareBatchIds(a: BatchId, b: BatchId): number {
  return a.bootCount - b.bootCount || a.sequence - b.sequence;
}

function documentBytes(key: string, text: string | null): number {
  return text === null ? 0 : utf8Length(key) + utf8Length(text);
}
