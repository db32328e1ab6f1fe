/** Encodes the durable records of migrations as JSON, and validates every field when decoding. */

import type { MigrateOptions } from '../../api.ts';
import { GUEST_KINDS } from '../../ports/guest-kinds.ts';
import type { GuestReference } from '../../ports/hypervisor.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import type {
  ArrivalRecord,
  FenceRecord,
  GuestRecord,
  IncomingRecord,
  MigrationRecord,
  MigrationTerms,
  OutgoingRecord,
} from '../../protocols/migration/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { acceptMigrateOptions } from '../options/accept.ts';
import { decodeTerms, encodeTerms } from './wire.ts';

/** A queued migration. */
export interface WaitingRecord {
  readonly guestName: string;
  readonly migrationId: string;
  readonly transferId: number;
  readonly options: MigrateOptions;
  /** The position in the queue; earlier requests have smaller numbers. */
  readonly place: number;
  /** The number of the next attempt, from 1. */
  readonly attempt: number;
}

export function encodeRecordValue(record: MigrationRecord): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(plain(record)));
}

function plain(record: MigrationRecord): object {
  if (record.kind !== 'incoming' && record.kind !== 'outgoing') return record.value;
  return { ...record.value, terms: encodeTerms(record.value.terms) };
}

export function decodeIncoming(record: StoredRecord): IncomingRecord {
  const fields = parse(record);
  const from = text(record, fields, 'from');
  return { from, terms: terms(record, fields), reference: reference(record, fields) };
}

export function decodeOutgoing(record: StoredRecord): OutgoingRecord {
  const fields = parse(record);
  const to = text(record, fields, 'to');
  const options = fields['asked'] as MigrateOptions | undefined;
  const asked = options && { asked: acceptMigrateOptions(options) };
  return { to, terms: terms(record, fields), reference: reference(record, fields), ...asked };
}

/** Decodes a record's migration parameters, and validates them as if a peer had sent them. */
function terms(record: StoredRecord, fields: Fields): MigrationTerms {
  const value = fields['terms'];
  if (typeof value !== 'object' || value === null) throw damaged(record, 'terms');
  return decodeTerms(text(record, value as Fields, 'migrationId'), value);
}

export function decodeFence(record: StoredRecord): FenceRecord {
  const fields = parse(record);
  return {
    migrationId: text(record, fields, 'migrationId'),
    guestName: text(record, fields, 'guestName'),
    to: text(record, fields, 'to'),
    epoch: count(record, fields, 'epoch'),
    reference: reference(record, fields),
    postcopy: fields['postcopy'] === true,
    ...(fields['isOutdated'] === true ? { isOutdated: true } : {}),
  };
}

export function decodeArrival(record: StoredRecord): ArrivalRecord {
  const fields = parse(record);
  return {
    migrationId: text(record, fields, 'migrationId'),
    guestName: text(record, fields, 'guestName'),
    from: text(record, fields, 'from'),
    epoch: count(record, fields, 'epoch'),
    reference: reference(record, fields),
    postcopy: fields['postcopy'] === true,
    ...(fields['isHeld'] === true ? { isHeld: true } : {}),
  };
}

export function waitingKey(migrationId: string): string {
  return `waiting/${migrationId}`;
}

export function encodeWaiting(record: WaitingRecord): Uint8Array {
  const { guestName, migrationId, transferId, options, place, attempt } = record;
  const fields = { guestName, migrationId, transferId, options, place, attempt };
  return new TextEncoder().encode(JSON.stringify(fields));
}

export function decodeWaiting(record: StoredRecord): WaitingRecord {
  const fields = parse(record);
  return {
    guestName: text(record, fields, 'guestName'),
    migrationId: text(record, fields, 'migrationId'),
    transferId: count(record, fields, 'transferId'),
    options: acceptMigrateOptions(fields['options'] as MigrateOptions),
    place: count(record, fields, 'place'),
    attempt: count(record, fields, 'attempt'),
  };
}

export function decodeGuest(record: StoredRecord): GuestRecord {
  const fields = parse(record);
  return { epoch: count(record, fields, 'epoch'), reference: reference(record, fields) };
}

type Fields = Readonly<Record<string, unknown>>;

function parse(record: StoredRecord): Fields {
  try {
    const value: unknown = JSON.parse(new TextDecoder().decode(record.value));
    if (typeof value === 'object' && value !== null) return value as Fields;
  } catch {
    // Invalid JSON is reported by the `throw` below. The file's checksum was valid, so another
    // program must have written this record.
  }
  throw damaged(record, 'JSON');
}

function reference(record: StoredRecord, fields: Fields): GuestReference {
  const value = fields['reference'];
  if (typeof value !== 'object' || value === null) throw damaged(record, 'reference');
  const inner = value as Fields;
  const kind = GUEST_KINDS.find((each) => each === inner['kind']);
  if (kind === undefined) throw damaged(record, 'kind');
  return {
    // Keep unknown fields, because some kinds of VM store extra data to find their process again.
    ...inner,
    kind,
    name: text(record, inner, 'name'),
    pid: count(record, inner, 'pid'),
    startTicks: count(record, inner, 'startTicks'),
    socketPath: text(record, inner, 'socketPath'),
  };
}

function text(record: StoredRecord, fields: Fields, name: string): string {
  const value = fields[name];
  if (typeof value !== 'string') throw damaged(record, name);
  return value;
}

function count(record: StoredRecord, fields: Fields, name: string): number {
  const value = fields[name];
  if (!Number.isSafeInteger(value) || Number(value) < 0) throw damaged(record, name);
  return Number(value);
}

function damaged(record: StoredRecord, name: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `cannot load a saved migration from the data directory: the entry "${record.key}" has a bad ${name}`,
    {
      hint: 'Another release wrote this entry in the data directory, or it was edited. Run that release, or restore the entry; the agent does not start until then.',
    },
  );
}
