/** The binary encoding of the embedder's documents and leases. It follows the conventions of `../codec.ts`. */

import type { Lease } from '../../../ports/lease.ts';
import {
  type BatchCommand,
  type BatchReceipt,
  COLLECTION_LIMITS,
  type DocumentWrite,
  LEASE_LIMITS,
  type LeaseChange,
  type LeaseCommand,
} from '../../../ports/ownership/collections.ts';
import type { DocumentDraft } from '../../../ports/ownership/types.ts';
import { utf8Length } from '../../../util/utf8.ts';
import type { ByteReader, ByteWriter } from '../bytes.ts';

/** A verdict's index is its encoded byte. */
const WRITE_VERDICTS = [
  'written',
  'conflict',
  'full',
  'notVouched',
  'otherSeat',
  'leaseLost',
] as const;
const LEASE_CHANGE_TYPES = ['acquire', 'renew', 'release'] as const;

/** The bits of the byte that marks a write's extras. */
const IS_GUARDED = 1;
const JOINS_PREVIOUS = 2;

function marksOf({ ifHeld, joinsPrevious }: DocumentWrite): number {
  return (ifHeld === undefined ? 0 : IS_GUARDED) | (joinsPrevious ? JOINS_PREVIOUS : 0);
}

/** Splits a batch's writes into the runs that take effect together. */
export function transactionsOf(writes: readonly DocumentWrite[]): readonly DocumentWrite[][] {
  const transactions: DocumentWrite[][] = [];
  for (const write of writes) {
    const previous = write.joinsPrevious ? transactions.at(-1) : undefined;
    if (previous === undefined) transactions.push([write]);
    else previous.push(write);
  }
  return transactions;
}

export function writeBatch(writer: ByteWriter, batch: BatchCommand): ByteWriter {
  writer.name(batch.host).number(batch.bootCount).number(batch.sequence);
  writer.list(batch.writes, ({ key, text, ifRevision }) => {
    writeOptionalText(writer.document(key), text).optional(ifRevision, (each) =>
      writer.number(each),
    );
  });
  if (!batch.writes.some(marksOf)) return writer;
  // The extras come last, so that a batch without any has the bytes of data format 3.
  for (const write of batch.writes) {
    const { ifHeld } = write;
    writer.byte(marksOf(write));
    if (ifHeld !== undefined) writeLease(writer, ifHeld);
  }
  return writer;
}

/** A batch beyond the limits is malformed, because a correct host never proposes one. */
export function readBatch(reader: ByteReader): BatchCommand | null {
  const [host, bootCount, sequence] = [reader.name(), reader.number(), reader.number()];
  const plainWrites: DocumentWrite[] = reader.list(() => ({
    key: reader.document(),
    text: readOptionalText(reader),
    ifRevision: reader.optional(() => reader.number()),
  }));
  const hasExtras = !reader.isWhole;
  const writes = hasExtras ? plainWrites.map((write) => readExtras(reader, write)) : plainWrites;
  const isWellFormed =
    hasExtras === writes.some(marksOf) &&
    writes.length <= COLLECTION_LIMITS.writesPerBatch &&
    writes.every(isWithinLimits) &&
    transactionsOf(writes).every(hasDistinctKeys);
  return isWellFormed
    ? { type: 'batch', host, bootCount, sequence, writes }
    : reader.markMalformed(null);
}

function readExtras(reader: ByteReader, write: DocumentWrite): DocumentWrite {
  const marks = reader.byte();
  if (marks > (IS_GUARDED | JOINS_PREVIOUS)) return reader.markMalformed(write);
  const joined = marks & JOINS_PREVIOUS ? { ...write, joinsPrevious: true as const } : write;
  if (!(marks & IS_GUARDED)) return joined;
  return {
    ...joined,
    ifHeld: readLease(reader),
  };
}

function hasDistinctKeys(writes: readonly DocumentWrite[]): boolean {
  return new Set(writes.map(({ key }) => key)).size === writes.length;
}

function isWithinLimits({ key, text }: DocumentWrite): boolean {
  const { keyBytes, textBytes } = COLLECTION_LIMITS;
  return utf8Length(key) <= keyBytes && utf8Length(text ?? '') <= textBytes;
}

export function writeLeaseCommand(writer: ByteWriter, command: LeaseCommand): ByteWriter {
  writer.name(command.host).number(command.bootCount).number(command.sequence);
  return writer.list(command.changes, (change) => {
    writer.byte(LEASE_CHANGE_TYPES.indexOf(change.type)).name(change.name);
    if (change.type === 'acquire') writer.number(change.ttlMs).number(change.ifRevision);
    if (change.type === 'renew') writer.number(change.token);
  });
}

export function readLeaseCommand(reader: ByteReader): LeaseCommand | null {
  const [host, bootCount, sequence] = [reader.name(), reader.number(), reader.number()];
  const changes = reader.list(() => readLeaseChange(reader));
  const isWithinChangeLimit = changes.length <= 2 * LEASE_LIMITS.candidacies;
  return isWithinChangeLimit
    ? { type: 'leases', host, bootCount, sequence, changes }
    : reader.markMalformed(null);
}

function readLeaseChange(reader: ByteReader): LeaseChange {
  const [type, name] = [
    LEASE_CHANGE_TYPES[reader.byte()] ?? reader.markMalformed('release'),
    reader.name(),
  ];
  if (type === 'release') return { type, name };
  if (type === 'renew') return { type, name, token: reader.number() };
  const change = { type, name, ttlMs: reader.number(), ifRevision: reader.number() };
  return change.ttlMs <= LEASE_LIMITS.ttlMs ? change : reader.markMalformed(change);
}

export function writeReceipt(writer: ByteWriter, receipt: BatchReceipt): void {
  writer.number(receipt.bootCount).number(receipt.sequence);
  writer.list(receipt.results, ({ verdict, revision }) => {
    writer.byte(WRITE_VERDICTS.indexOf(verdict)).number(revision);
  });
}

export function readReceipt(reader: ByteReader): BatchReceipt {
  return {
    bootCount: reader.number(),
    sequence: reader.number(),
    results: reader.list(() => ({
      verdict: WRITE_VERDICTS[reader.byte()] ?? reader.markMalformed('full'),
      revision: reader.number(),
    })),
  };
}

/** Unlike a draft of dwcp's own documents, this one has a key that may be longer than a name. */
export function writeLongKeyDraft(writer: ByteWriter, draft: DocumentDraft): void {
  writeOptionalText(writer.name(draft.host).document(draft.key).number(draft.revision), draft.text);
}

export function readLongKeyDraft(reader: ByteReader): DocumentDraft {
  const [host, key, revision] = [reader.name(), reader.document(), reader.number()];
  return { host, key, revision, text: readOptionalText(reader) };
}

function writeOptionalText(writer: ByteWriter, text: string | null): ByteWriter {
  return writer.optional(text, (each) => writer.document(each));
}

function readOptionalText(reader: ByteReader): string | null {
  return reader.optional(() => reader.document());
}

export function writeLease(writer: ByteWriter, { name, token, cluster }: Lease): void {
  writer.name(name).number(token).name(cluster);
}

export function readLease(reader: ByteReader): Lease {
  return { name: reader.name(), token: reader.number(), cluster: reader.name() };
}
