/** The binary encoding of the embedder's documents. It follows the conventions of `../codec.ts`. */
import { type ByteReader, type ByteWriter, utf8Length } from '../bytes.ts';
import type { DocumentDraft } from '../types.ts';
import {
  type BatchCommand,
  type BatchReceipt,
  COLLECTION_LIMITS,
  type DocumentWrite,
} from './types.ts';

/** A verdict's index is its encoded byte. */
const VERDICTS = ['written', 'conflict', 'full', 'notVouched', 'otherSeat'] as const;

export function writeBatch(writer: ByteWriter, batch: BatchCommand): ByteWriter {
  writer.name(batch.host).number(batch.bootCount).number(batch.sequence);
  return writer.list(batch.writes, ({ key, text, ifRevision }) => {
    writeText(writer.document(key), text).optional(ifRevision, (each) => writer.number(each));
  });
}

/** A batch beyond the limits is malformed, because a correct host never proposes one. */
export function readBatch(reader: ByteReader): BatchCommand | null {
  const [host, bootCount, sequence] = [reader.name(), reader.number(), reader.number()];
  const writes = reader.list(() => ({
    key: reader.document(),
    text: readText(reader),
    ifRevision: reader.optional(() => reader.number()),
  }));
  const isBounded = writes.length <= COLLECTION_LIMITS.writesPerBatch && writes.every(fits);
  return isBounded ? { type: 'batch', host, bootCount, sequence, writes } : reader.damaged(null);
}

function fits({ key, text }: DocumentWrite): boolean {
  const { keyBytes, textBytes } = COLLECTION_LIMITS;
  return utf8Length(key) <= keyBytes && utf8Length(text ?? '') <= textBytes;
}

export function writeReceipt(writer: ByteWriter, receipt: BatchReceipt): void {
  writer.number(receipt.bootCount).number(receipt.sequence);
  writer.list(receipt.results, ({ verdict, revision }) => {
    writer.byte(VERDICTS.indexOf(verdict)).number(revision);
  });
}

export function readReceipt(reader: ByteReader): BatchReceipt {
  return {
    bootCount: reader.number(),
    sequence: reader.number(),
    results: reader.list(() => ({
      verdict: VERDICTS[reader.byte()] ?? reader.damaged('full'),
      revision: reader.number(),
    })),
  };
}

/** Unlike a draft of dwcp's own documents, this one has a key that may be longer than a name. */
export function writeLongDraft(writer: ByteWriter, draft: DocumentDraft): void {
  writeText(writer.name(draft.host).document(draft.key).number(draft.revision), draft.text);
}

export function readLongDraft(reader: ByteReader): DocumentDraft {
  const [host, key, revision] = [reader.name(), reader.document(), reader.number()];
  return { host, key, revision, text: readText(reader) };
}

function writeText(writer: ByteWriter, text: string | null): ByteWriter {
  return writer.optional(text, (each) => writer.document(each));
}

function readText(reader: ByteReader): string | null {
  return reader.optional(() => reader.document());
}
