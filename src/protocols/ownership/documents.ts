/**
 * Documents are named texts in the replicated log, such as VM definitions and roll-outs. The log
 * does not interpret the text, so a new kind of document needs no new kind of entry.
 *
 * A change names the revision that it replaces. Under PBFT a change stays a draft until f + 1
 * voters have submitted the same text.
 */

import type {
  DocumentCommand,
  DocumentDraft,
  OwnershipRefusal,
} from '../../ports/ownership/types.ts';
import type { ByteReader, ByteWriter } from './bytes.ts';
import { readDraft, writeDraft } from './codec.ts';
import { DocumentDrafts } from './drafts.ts';
import type { EraVoting } from './era-voting.ts';
import type { DataFormat } from './formats.ts';
import type { HostTable } from './hosts.ts';
import { LoggedDocument } from './logged-document.ts';
import { FORMAT_3_QUOTA_CHARS, TOTAL_DOCUMENT_BYTES_MAX } from './quota.ts';

const NOTES_PER_DOCUMENT_MAX = 4096;

export class Documents {
  readonly #drafts: DocumentDrafts;
  readonly #eraVoting: EraVoting;
  readonly #format: () => DataFormat;
  readonly #prefixQueryCache = new Map<string, ReadonlyMap<string, LoggedDocument>>();
  #documentsByKey = new Map<string, LoggedDocument>();
  #lastRevision = 0;
  #sizeBytes = 0;

  constructor(hosts: HostTable, eraVoting: EraVoting, format: () => DataFormat) {
    this.#format = format;
    this.#drafts = new DocumentDrafts(hosts);
    this.#eraVoting = eraVoting;
  }

  get wasNeverWritten(): boolean {
    return this.#lastRevision === 0 && this.#drafts.all.length === 0;
  }

  get byKey(): ReadonlyMap<string, LoggedDocument> {
    return this.#documentsByKey;
  }

  get sizeBytes(): number {
    return this.#sizeBytes;
  }

  /**
   * The documents whose keys begin with `prefix`, sorted by the rest of the key. It is the same map
   * until one of them changes, so what is derived from it can be kept under it.
   */
  withPrefix(prefix: string): ReadonlyMap<string, LoggedDocument> {
    const cachedDocuments = this.#prefixQueryCache.get(prefix);
    if (cachedDocuments !== undefined) return cachedDocuments;
    const matchingDocuments = [...this.#documentsByKey.values()].filter(({ key }) =>
      key.startsWith(prefix),
    );
    matchingDocuments.sort((a, b) => (a.key < b.key ? -1 : 1));
    const byName = new Map(matchingDocuments.map((each) => [each.key.slice(prefix.length), each]));
    this.#prefixQueryCache.set(prefix, byName);
    return byName;
  }

  draftsOf(key: string): readonly DocumentDraft[] {
    return this.#drafts.forKey(key);
  }

  /** How many more voters must submit the same `text` under PBFT. */
  countMissingDraftVotes(draft: DocumentDraft): number {
    return this.#drafts.countMissingDraftVotes(draft);
  }

  /** Returns null if the command took effect, now or earlier. */
  apply(command: DocumentCommand): OwnershipRefusal | null {
    if (command.type === 'barrier') return null;
    return command.type === 'put' ? this.#put(command) : this.#annotate(command);
  }

  /** For a forced recovery, which must not fail: writes a document even beyond the size limit. */
  overwrite(key: string, text: string): void {
    this.#lastRevision += 1;
    this.#store(key, LoggedDocument.of(key, this.#lastRevision, text, []));
  }

  #put({ host, key, revision, text }: DocumentDraft): OwnershipRefusal | null {
    const existing = this.#documentsByKey.get(key);
    this.#drafts.withdraw(key, host);
    if (text === (existing?.text ?? null)) return null;
    if (revision !== (existing?.revision ?? 0)) return 'otherRevision';
    const draftRefusal = this.#isPbftEra
      ? this.#drafts.submit({ host, key, revision, text })
      : null;
    if (draftRefusal !== null) return draftRefusal;
    const next =
      text === null ? undefined : LoggedDocument.of(key, this.#lastRevision + 1, text, []);
    if (!this.#storeIfWithinQuota(key, next)) return 'full';
    this.#lastRevision += 1;
    this.#drafts.forget(key);
    return null;
  }

  #annotate({
    key,
    revision,
    note,
  }: DocumentCommand & { type: 'annotate' }): OwnershipRefusal | null {
    // Refuse notes under PBFT: a note comes from a single host, and PBFT trusts no single host.
    if (this.#isPbftEra) return 'notVouched';
    const existing = this.#documentsByKey.get(key);
    if (existing?.revision !== revision) return 'otherRevision';
    if (existing.notes.includes(note)) return null;
    const notes = [...existing.notes, note];
    if (notes.length > NOTES_PER_DOCUMENT_MAX) return 'full';
    return this.#storeIfWithinQuota(key, LoggedDocument.of(key, revision, existing.text, notes))
      ? null
      : 'full';
  }

  /** Returns false and changes nothing if `next` would exceed the size limit. */
  #storeIfWithinQuota(key: string, next: LoggedDocument | undefined): boolean {
    if (next !== undefined && !this.#fitsQuota(next)) return false;
    this.#store(key, next);
    return true;
  }

  /** A document that does not grow always fits. */
  #fitsQuota(next: LoggedDocument): boolean {
    const before = this.#documentsByKey.get(next.key);
    const addedBytes = next.sizeBytes - (before?.sizeBytes ?? 0);
    const totalBytes = this.#sizeBytes + addedBytes;
    if (this.#format().hasByteQuotas)
      return addedBytes <= 0 || totalBytes <= TOTAL_DOCUMENT_BYTES_MAX;
    // A text has no more characters than bytes, so they are counted only near the limit.
    if (totalBytes <= FORMAT_3_QUOTA_CHARS) return true;
    const addedChars = next.sizeChars - (before?.sizeChars ?? 0);
    let totalChars = addedChars;
    for (const { sizeChars } of this.#documentsByKey.values()) totalChars += sizeChars;
    return addedChars <= 0 || totalChars <= FORMAT_3_QUOTA_CHARS;
  }

  #store(key: string, next: LoggedDocument | undefined): void {
    this.#sizeBytes += (next?.sizeBytes ?? 0) - (this.#documentsByKey.get(key)?.sizeBytes ?? 0);
    for (const prefix of this.#prefixQueryCache.keys()) {
      if (key.startsWith(prefix)) this.#prefixQueryCache.delete(prefix);
    }
    if (next === undefined) this.#documentsByKey.delete(key);
    else this.#documentsByKey.set(key, next);
  }

  get #isPbftEra(): boolean {
    return this.#eraVoting.era.engine === 'pbft';
  }

  /**
   * Writes the documents to a snapshot. No sorting is needed: the map's order follows from the log,
   * so it is the same on every replica.
   */
  write(writer: ByteWriter): void {
    writer.number(this.#lastRevision);
    writer.list([...this.#documentsByKey.values()], ({ encoded }) =>
      writer.appendWithoutCopy(encoded),
    );
    writer.list(this.#drafts.all, (draft) => writeDraft(writer, draft));
  }

  /**
   * Restores the documents from a snapshot. If the snapshot ends before this section, there are
   * none.
   */
  read(reader: ByteReader): void {
    this.#documentsByKey = new Map();
    this.#drafts.all = [];
    this.#lastRevision = 0;
    this.#sizeBytes = 0;
    this.#prefixQueryCache.clear();
    if (reader.isWhole) return;
    this.#lastRevision = reader.number();
    reader.list(() => {
      const document = new LoggedDocument(reader);
      this.#store(document.key, document);
    });
    this.#drafts.all = reader.list(() => readDraft(reader));
  }
}
