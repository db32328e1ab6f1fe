/** Encodes the durable records of migrations as JSON, and validates every field when decoding. */

import type { MigrateOptions } from '../../api.ts';
import { GUEST_KINDS } from '../../ports/guest-kinds.ts';
import type { GuestReference } from '../../ports/hypervisor.ts';
import type { StoredRecord } from '../../ports/storage.ts';
import { DIFFERENCE_MARKS } from '../../protocols/migration/difference.ts';
import type {
  ArrivalRecord,
  FreezeRecord,
  GuestRecord,
  IncomingMigrationRecord,
  MigrationParameters,
  MigrationRecord,
  OutgoingMigrationRecord,
} from '../../protocols/migration/types.ts';
import { DwcpError } from '../../util/errors.ts';
import { pickKnownMigrateOptions, validateMigrateOptions } from '../options/accept.ts';
import {
  upgradeFreezeRecord,
  upgradeLaunchJson,
  upgradeOutgoingRecord,
} from './record-upgrades.ts';
import { encodeParameters } from './wire.ts';
import { decodeParameters } from './wire-decode.ts';

/** A queued migration. */
export interface QueuedMigrationRecord {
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
  return new TextEncoder().encode(JSON.stringify(toStoredValue(record)));
}

function toStoredValue(record: MigrationRecord): object {
  if (record.kind !== 'incoming' && record.kind !== 'outgoing') return record.value;
  const { parameters, ...rest } = record.value;
  const value = { ...rest, terms: encodeParameters(parameters) };
  if (record.kind === 'incoming') return value;
  return { ...value, asked: pickKnownMigrateOptions(record.value.asked) };
}

export function decodeIncoming(record: StoredRecord): IncomingMigrationRecord {
  const fields = parseRecordFields(record);
  const from = text(record, fields, 'from');
  return {
    from,
    parameters: decodeStoredParameters(record, fields),
    reference: readGuestReference(record, fields),
  };
}

export function decodeOutgoing(record: StoredRecord): OutgoingMigrationRecord {
  const fields = upgradeOutgoingRecord(parseRecordFields(record));
  const parameters = decodeStoredParameters(record, fields);
  return {
    to: text(record, fields, 'to'),
    parameters: { ...parameters, launchJson: upgradeLaunchJson(parameters.launchJson, fields) },
    reference: readGuestReference(record, fields),
    asked: validateMigrateOptions(fields['asked'] as MigrateOptions),
  };
}

/** Decodes a record's migration parameters, and validates them as if a peer had sent them. */
function decodeStoredParameters(record: StoredRecord, fields: Fields): MigrationParameters {
  const value = fields['terms'];
  if (typeof value !== 'object' || value === null) throw corruptRecordError(record, 'terms');
  return decodeParameters(text(record, value as Fields, 'migrationId'), value);
}

export function decodeFreezeRecord(record: StoredRecord): FreezeRecord {
  const fields = upgradeFreezeRecord(parseRecordFields(record));
  return {
    migrationId: text(record, fields, 'migrationId'),
    guestName: text(record, fields, 'guestName'),
    to: text(record, fields, 'to'),
    epoch: readCountField(record, fields, 'epoch'),
    reference: readGuestReference(record, fields),
    postcopy: fields['postcopy'] === true,
    ...(fields['isOutdated'] === true ? { isOutdated: true } : {}),
    hasWritableDisks: fields['hasWritableDisks'] !== false,
  };
}

export function decodeArrival(record: StoredRecord): ArrivalRecord {
  const fields = parseRecordFields(record);
  return {
    migrationId: text(record, fields, 'migrationId'),
    guestName: text(record, fields, 'guestName'),
    from: text(record, fields, 'from'),
    epoch: readCountField(record, fields, 'epoch'),
    reference: readGuestReference(record, fields),
    postcopy: fields['postcopy'] === true,
    ...(fields['isHeld'] === true ? { isHeld: true } : {}),
    ...(typeof fields['bootId'] === 'string' && { bootId: fields['bootId'] }),
  };
}

export function queuedMigrationKey(migrationId: string): string {
  return `waiting/${migrationId}`;
}

export function encodeQueuedMigration(record: QueuedMigrationRecord): Uint8Array {
  const { guestName, migrationId, transferId, options, place, attempt } = record;
  const fields = { guestName, migrationId, transferId, options, place, attempt };
  return new TextEncoder().encode(JSON.stringify(fields));
}

export function decodeQueuedMigration(record: StoredRecord): QueuedMigrationRecord {
  const fields = parseRecordFields(record);
  return {
    guestName: text(record, fields, 'guestName'),
    migrationId: text(record, fields, 'migrationId'),
    transferId: readCountField(record, fields, 'transferId'),
    options: validateMigrateOptions(fields['options'] as MigrateOptions),
    place: readCountField(record, fields, 'place'),
    attempt: readCountField(record, fields, 'attempt'),
  };
}

export function decodeGuestRecord(record: StoredRecord): GuestRecord {
  const fields = parseRecordFields(record);
  const difference = DIFFERENCE_MARKS.find((mark) => mark === fields['difference']);
  return {
    epoch: readCountField(record, fields, 'epoch'),
    reference: readGuestReference(record, fields),
    ...(difference && { difference }),
  };
}

type Fields = Readonly<Record<string, unknown>>;

function parseRecordFields(record: StoredRecord): Fields {
  try {
    const value: unknown = JSON.parse(new TextDecoder().decode(record.value));
    if (typeof value === 'object' && value !== null) return value as Fields;
  } catch {
    // Invalid JSON is reported by the `throw` below. The file's checksum was valid, so another
    // program must have written this record.
  }
  throw corruptRecordError(record, 'JSON');
}

function readGuestReference(record: StoredRecord, fields: Fields): GuestReference {
  const value = fields['reference'];
  if (typeof value !== 'object' || value === null) throw corruptRecordError(record, 'reference');
  const referenceFields = value as Fields;
  const kind = GUEST_KINDS.find((each) => each === referenceFields['kind']);
  if (kind === undefined) throw corruptRecordError(record, 'kind');
  return {
    // Keep unknown fields, because some kinds of VM store extra data to find their process again.
    ...referenceFields,
    kind,
    name: text(record, referenceFields, 'name'),
    pid: readCountField(record, referenceFields, 'pid'),
    startTicks: readCountField(record, referenceFields, 'startTicks'),
    socketPath: text(record, referenceFields, 'socketPath'),
  };
}

function text(record: StoredRecord, fields: Fields, name: string): string {
  const value = fields[name];
  if (typeof value !== 'string') throw corruptRecordError(record, name);
  return value;
}

function readCountField(record: StoredRecord, fields: Fields, name: string): number {
  const value = fields[name];
  if (!Number.isSafeInteger(value) || Number(value) < 0) throw corruptRecordError(record, name);
  return Number(value);
}

function corruptRecordError(record: StoredRecord, name: string): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CORRUPT',
    `cannot load a saved migration from the data directory: the entry "${record.key}" has a bad ${name}`,
    {
      hint: 'Another release wrote this entry in the data directory, or it was edited. Run that release, or restore the entry; the agent does not start until then.',
    },
  );
}
