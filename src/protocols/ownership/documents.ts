/**
 * Documents are named texts in the replicated log, such as VM definitions and roll-outs. The log
 * does not interpret the text, so a new kind of document needs no new kind of entry.
 *
 * A change names the revision that it replaces. Under PBFT a change stays a draft until f + 1
 * voters have submitted the same text.
 */
import type { ByteReader, ByteWriter } from './bytes.ts';
import type { Charter } from './charter.ts';
import { readDraft, writeDraft } from './codec.ts';
import { Drafts } from './drafts.ts';
import type { HostTable } from './hosts.ts';
import type { DocumentCommand, DocumentDraft, OwnershipRefusal } from './types.ts';

export interface LoggedDocument {
  /** Starts at 1 and is unique across all changes of all documents. */
  readonly revision: number;
  readonly text: string;
  /** Remarks that hosts added to this revision, the oldest first. */
  readonly notes: readonly string[];
}

/** The limit on all documents, in characters, because every snapshot contains them all. */
const SIZE_MAX = 8 << 20;
/** A fixed size added for each document, so that the limit also bounds the number of empty ones. */
const OVERHEAD = 300;
const NOTES_MAX = 4096;

export class Documents {
  readonly #drafts: Drafts;
  readonly #charter: Charter;
  #byKey = new Map<string, LoggedDocument>();
  #lastRevision = 0;
  #size = 0;

  constructor(hosts: HostTable, charter: Charter) {
    this.#drafts = new Drafts(hosts);
    this.#charter = charter;
  }

  get isUnused(): boolean {
    return this.#lastRevision === 0 && this.#drafts.all.length === 0;
  }

  get byKey(): ReadonlyMap<string, LoggedDocument> {
    return this.#byKey;
  }

  draftsOf(key: string): readonly DocumentDraft[] {
    return this.#drafts.of(key);
  }

  /** How many more voters must submit the same `text` under PBFT. */
  votersMissing(draft: DocumentDraft): number {
    return this.#drafts.votersMissing(draft);
  }

  /** Returns null if the command took effect, now or earlier. */
  apply(command: DocumentCommand): OwnershipRefusal | null {
    if (command.type === 'barrier') return null;
    return command.type === 'put' ? this.#put(command) : this.#annotate(command);
  }

  /** For a forced recovery, which must not fail: writes a document even beyond the size limit. */
  overwrite(key: string, text: string): void {
    this.#lastRevision += 1;
    this.#store(key, { revision: this.#lastRevision, text, notes: [] });
  }

  #put({ host, key, revision, text }: DocumentDraft): OwnershipRefusal | null {
    const known = this.#byKey.get(key);
    this.#drafts.withdraw(key, host);
    if (text === (known?.text ?? null)) return null;
    if (revision !== (known?.revision ?? 0)) return 'otherRevision';
    const unbacked = this.#isVerifying ? this.#drafts.submit({ host, key, revision, text }) : null;
    if (unbacked !== null) return unbacked;
    const next = text === null ? undefined : { revision: this.#lastRevision + 1, text, notes: [] };
    if (!this.#replace(key, next)) return 'full';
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
    if (this.#isVerifying) return 'notVouched';
    const known = this.#byKey.get(key);
    if (known?.revision !== revision) return 'otherRevision';
    if (known.notes.includes(note)) return null;
    const notes = [...known.notes, note];
    return notes.length <= NOTES_MAX && this.#replace(key, { ...known, notes }) ? null : 'full';
  }

  /** Returns false and changes nothing if `next` would exceed the size limit. */
  #replace(key: string, next: LoggedDocument | undefined): boolean {
    const size = this.#size - sizeOf(this.#byKey.get(key)) + sizeOf(next);
    if (size > Math.max(SIZE_MAX, this.#size)) return false;
    this.#store(key, next);
    return true;
  }

  #store(key: string, next: LoggedDocument | undefined): void {
    this.#size += sizeOf(next) - sizeOf(this.#byKey.get(key));
    if (next === undefined) this.#byKey.delete(key);
    else this.#byKey.set(key, next);
  }

  get #isVerifying(): boolean {
    return this.#charter.era.engine === 'pbft';
  }

  /**
   * Writes the documents to a snapshot. No sorting is needed: the map's order follows from the log,
   * so it is the same on every replica.
   */
  write(writer: ByteWriter): void {
    writer.number(this.#lastRevision).list([...this.#byKey], ([key, { revision, text, notes }]) => {
      writer.name(key).number(revision).document(text);
      writer.list(notes, (note) => writer.name(note));
    });
    writer.list(this.#drafts.all, (draft) => writeDraft(writer, draft));
  }

  /**
   * Restores the documents from a snapshot. If the snapshot ends before this section, there are
   * none.
   */
  read(reader: ByteReader): void {
    this.#byKey = new Map();
    this.#drafts.all = [];
    this.#lastRevision = 0;
    this.#size = 0;
    if (reader.isWhole) return;
    this.#lastRevision = reader.number();
    reader.list(() => {
      const [key, revision, text] = [reader.name(), reader.number(), reader.document()];
      this.#store(key, { revision, text, notes: reader.list(() => reader.name()) });
    });
    this.#drafts.all = reader.list(() => readDraft(reader));
  }
}

function sizeOf(document: LoggedDocument | undefined): number {
  if (document === undefined) return 0;
  return document.notes.reduce((sum, { length }) => sum + length, OVERHEAD + document.text.length);
}
