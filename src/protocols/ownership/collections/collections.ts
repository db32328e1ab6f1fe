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
  type ChangeListener,
  COLLECTION_LIMITS,
  type DocumentWrite,
  RECOVERY_GAP,
  type Revision,
  type WriteResult,
} from '../../../ports/ownership/collections.ts';
import { type ByteReader, ByteWriter, utf8Length } from '../bytes.ts';
import { Drafts } from '../drafts.ts';
import type { EraVoting } from '../era-voting.ts';
import type { HostTable } from '../hosts.ts';
import { readLongDraft, readReceipt, writeLongDraft, writeReceipt } from './codec.ts';
import type { Leases } from './leases.ts';

export class Collections {
  /** Called for each change, in log order. A snapshot reports only its net changes. */
  onChange: ChangeListener | null = null;
  readonly #hosts: HostTable;
  readonly #eraVoting: EraVoting;
  readonly #drafts: Drafts;
  readonly #leases: Leases;
  readonly #recoveries: () => number;
  /** In the order of their revisions. */
  #byKey = new Map<string, Revision>();
  #receipts = new Map<string, BatchReceipt>();
  /** Replicas encode their whole state every few hundred entries, to compare digests. */
  readonly #encoded = new WeakMap<Revision, Uint8Array>();
  #lastRevision = 0;
  #sizeBytes = 0;

  /** `recoveries` counts the forced recoveries that this state has been through. */
  constructor(hosts: HostTable, eraVoting: EraVoting, leases: Leases, recoveries: () => number) {
    this.#leases = leases;
    this.#recoveries = recoveries;
    this.#hosts = hosts;
    this.#eraVoting = eraVoting;
    this.#drafts = new Drafts(hosts);
  }

  get byKey(): ReadonlyMap<string, Revision> {
    return this.#byKey;
  }

  /** Null unless this batch is the latest of `host` that was applied. */
  resultsOf(host: string, batch: BatchId): readonly WriteResult[] | null {
    const receipt = this.#receipts.get(host);
    return receipt !== undefined && compareBatchIds(receipt, batch) === 0 ? receipt.results : null;
  }

  apply(batch: BatchCommand): void {
    const { host, bootCount, sequence, writes } = batch;
    const last = this.#receipts.get(host);
    if (last !== undefined && compareBatchIds(batch, last) <= 0) return;
    const results = writes.map((write) => ({
      verdict: this.#write(host, write),
      revision: this.#byKey.get(write.key)?.revision ?? 0,
    }));
    this.#receipts.set(host, { bootCount, sequence, results });
  }

  /** A host that rejoined with an empty data directory counts its starts from the beginning. */
  onHostStarted(host: string, bootCount: number): void {
    if (bootCount <= (this.#receipts.get(host)?.bootCount ?? 0)) this.#receipts.delete(host);
  }

  forgetDismissed(): void {
    for (const host of this.#receipts.keys()) {
      if (!this.#hosts.has(host)) this.#receipts.delete(host);
    }
  }

  /**
   * For a forced recovery: gives every document a revision that no caller can have seen. The lost
   * log may have used the same numbers for other values.
   */
  renumber(): void {
    if (this.#lastRevision > 0) this.#lastRevision += RECOVERY_GAP;
    this.#drafts.all = [];
    for (const [key, { text }] of [...this.#byKey]) this.#store(key, text);
  }

  /** Reports how the documents differ from `before`: deletions first, then in log order. */
  reportChangesSince(before: ReadonlyMap<string, Revision>): void {
    for (const key of before.keys()) if (!this.#byKey.has(key)) this.onChange?.(key, null);
    for (const [key, now] of this.#byKey) {
      if (now.revision !== before.get(key)?.revision) this.onChange?.(key, now);
    }
  }

  #write(host: string, { key, text, ifRevision, ifHeld }: DocumentWrite): WriteResult['verdict'] {
    if (ifHeld !== undefined && !this.#leases.isHeld(ifHeld)) return 'leaseLost';
    const existingCollection = this.#byKey.get(key);
    const revision = existingCollection?.revision ?? 0;
    this.#drafts.withdraw(key, host);
    if (ifRevision !== null && ifRevision !== revision) return 'conflict';
    if (existingCollection === undefined && text === null) return 'written';
    if (this.#eraVoting.era.engine === 'pbft') {
      // A voter that comes after the first f + 1 finds its write already in effect.
      if (ifRevision === null && text === existingCollection?.text) return 'written';
      const refusal = this.#drafts.submit({ host, key, revision, text });
      if (refusal !== null) return refusal;
    }
    const sizeBytes =
      this.#sizeBytes - sizeOf(key, existingCollection?.text ?? null) + sizeOf(key, text);
    const count = this.#byKey.size + (existingCollection === undefined ? 1 : 0);
    const { totalBytes, documents } = COLLECTION_LIMITS;
    if (sizeBytes > totalBytes || count > documents) return 'full';
    this.#sizeBytes = sizeBytes;
    this.#drafts.forget(key);
    this.#store(key, text);
    return 'written';
  }

  #store(key: string, text: string | null): void {
    // Even before the first write, a log that a recovery replaced may have used revisions.
    this.#lastRevision ||= this.#recoveries() * RECOVERY_GAP;
    this.#lastRevision += 1;
    const now = text === null ? null : { revision: this.#lastRevision, text };
    this.#byKey.delete(key);
    if (now !== null) this.#byKey.set(key, now);
    this.onChange?.(key, now);
  }

  /** Writes the last section of a snapshot, or nothing if no embedder has used documents. */
  write(writer: ByteWriter): void {
    if (this.#lastRevision === 0 && this.#receipts.size + this.#drafts.all.length === 0) return;
    writer.number(this.#lastRevision);
    writer.list([...this.#byKey], ([key, now]) => writer.append(this.#encode(key, now)));
    writer.list([...this.#receipts], ([host, receipt]) => writeReceipt(writer.name(host), receipt));
    writer.list(this.#drafts.all, (draft) => writeLongDraft(writer, draft));
  }

  #encode(key: string, now: Revision): Uint8Array {
    const bytes =
      this.#encoded.get(now) ??
      new ByteWriter().document(key).number(now.revision).document(now.text).finish();
    this.#encoded.set(now, bytes);
    return bytes;
  }

  read(reader: ByteReader): void {
    const before = this.#byKey;
    const isAbsent = reader.isWhole;
    const list = <T>(read: () => T): T[] => (isAbsent ? [] : reader.list(read));
    this.#lastRevision = isAbsent ? 0 : reader.number();
    this.#byKey = new Map(
      list(() => [reader.document(), { revision: reader.number(), text: reader.document() }]),
    );
    this.#receipts = new Map(list(() => [reader.name(), readReceipt(reader)]));
    this.#drafts.all = list(() => readLongDraft(reader));
    this.#sizeBytes = [...this.#byKey].reduce((sum, [key, { text }]) => sum + sizeOf(key, text), 0);
    this.reportChangesSince(before);
  }
}

function compareBatchIds(a: BatchId, b: BatchId): number {
  return a.bootCount - b.bootCount || a.sequence - b.sequence;
}

function sizeOf(key: string, text: string | null): number {
  return text === null ? 0 : utf8Length(key) + utf8Length(text);
}
