/**
 * One revision of a document. It is held as the bytes that a snapshot has for it, so that writing
 * or loading a snapshot neither encodes nor copies any text.
 */
import { ByteReader, ByteWriter } from './bytes.ts';

/** A fixed size added for each document, so that a quota also bounds the number of empty ones. */
const DOCUMENT_OVERHEAD_SIZE = 300;

export class LoggedDocument {
  readonly key: string;
  /** Starts at 1 and is unique across all changes of all documents. */
  readonly revision: number;
  /** Remarks that hosts added to this revision, the oldest first. */
  readonly notes: readonly string[];
  readonly encoded: Uint8Array;
  #sizeChars: number | undefined;

  static of(key: string, revision: number, text: string, notes: readonly string[]): LoggedDocument {
    const writer = new ByteWriter().name(key).number(revision).document(text);
    writer.list(notes, (note) => writer.name(note));
    return new LoggedDocument(new ByteReader(writer.finish()));
  }

  /** Keeps a view of the reader's bytes. */
  constructor(reader: ByteReader) {
    const [fields, encoded] = reader.readWithRawBytes(() => {
      const [key, revision] = [reader.name(), reader.number()];
      reader.skipDocument();
      return { key, revision, notes: reader.list(() => reader.name()) };
    });
    this.key = fields.key;
    this.revision = fields.revision;
    this.notes = fields.notes;
    this.encoded = encoded;
  }

  /** Decoded at each use. */
  get text(): string {
    const reader = new ByteReader(this.encoded);
    reader.name();
    reader.number();
    return reader.document();
  }

  /** What the document takes of the quota. */
  get sizeBytes(): number {
    return DOCUMENT_OVERHEAD_SIZE + this.encoded.length;
  }

  /** The same before data format 4. It is less than `sizeBytes`. */
  get sizeChars(): number {
    this.#sizeChars ??= DOCUMENT_OVERHEAD_SIZE + this.text.length + this.notes.join('').length;
    return this.#sizeChars;
  }
}
