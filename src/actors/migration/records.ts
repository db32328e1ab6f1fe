/** Encodes the durable records of migrations as JSON, and validates every field when decoding. */

import { z } from 'zod';
import type { MigrateOptions } from '../../api.ts';
import { GUEST_KINDS } from '../../ports/guest-kinds.ts';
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
import { fieldsOf } from '../../protocols/vmm/answers.ts';
import { DwcpError, outcomeOf } from '../../util/errors.ts';
import { readJson } from '../../util/input/json.ts';
import { mainIssueOf, PARSE_OPTIONS } from '../../util/input/validate.ts';
import { pickKnownMigrateOptions, validateMigrateOptions } from '../options/accept.ts';
import {
  type Fields,
  upgradeFreezeRecord,
  upgradeOutgoingRecord,
  withOutdatedLaunch,
} from './record-upgrades.ts';
import { encodeParameters } from './wire.ts';
import { decodeParametersWithoutLaunch } from './wire-decode.ts';
import { parseLaunch } from './wire-launch.ts';

const count = z.int().min(0);

/** Loose, because some kinds of VM store extra data to find their process again. */
const reference = z.looseObject({
  kind: z.enum(GUEST_KINDS),
  name: z.string(),
  pid: count,
  startTicks: count,
  socketPath: z.string(),
});

/** A migration's parameters, which are then validated as if a peer had sent them. */
const terms = z.looseObject({ migrationId: z.string(), launchJson: z.string().default('{}') });
const incomingSchema = z.object({ from: z.string(), terms, reference });
const outgoingSchema = z.object({
  to: z.string(),
  terms,
  reference,
  asked: z.custom<MigrateOptions>(),
});

const switchoverSchema = z.object({
  migrationId: z.string(),
  guestName: z.string(),
  epoch: count,
  reference,
  postcopy: z.boolean().default(false),
});

const freezeSchema = switchoverSchema.extend({
  to: z.string(),
  isOutdated: z.boolean().optional(),
  hasWritableDisks: z.boolean(),
});

const arrivalSchema = switchoverSchema.extend({
  from: z.string(),
  isHeld: z.boolean().optional(),
  bootId: z.string().nullish(),
});

const guestSchema = z.object({
  epoch: count,
  reference,
  difference: z.enum(DIFFERENCE_MARKS).optional().catch(undefined),
});

const queuedSchema = z.object({
  guestName: z.string(),
  migrationId: z.string(),
  transferId: count,
  options: z.custom<MigrateOptions>(),
  /** The position in the queue; earlier requests have smaller numbers. */
  place: count,
  /** The number of the next attempt, from 1. */
  attempt: count,
});

export type QueuedMigrationRecord = Readonly<z.output<typeof queuedSchema>>;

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
  const { from, terms, reference } = parse(incomingSchema, record);
  return { from, parameters: decodeStoredParameters(terms), reference };
}

export function decodeOutgoing(record: StoredRecord): OutgoingMigrationRecord {
  const { to, terms, reference, asked } = parse(outgoingSchema, record, upgradeOutgoingRecord);
  const parameters = decodeStoredParameters(terms);
  return { to, parameters, reference, asked: validateMigrateOptions(asked) };
}

function decodeStoredParameters(stored: z.output<typeof terms>): MigrationParameters {
  const parameters = decodeParametersWithoutLaunch(stored.migrationId, stored);
  const { guestKind, disks } = parameters;
  const fields = fieldsOf(readJson(stored.launchJson));
  const launch = outcomeOf(() => parseLaunch(guestKind, fields, disks));
  if (launch.ok) return { ...parameters, launch: launch.value };
  return withOutdatedLaunch(parameters, fields);
}

export function decodeFreezeRecord(record: StoredRecord): FreezeRecord {
  const { isOutdated, ...freeze } = parse(freezeSchema, record, upgradeFreezeRecord);
  return { ...freeze, ...(isOutdated && { isOutdated }) };
}

export function decodeArrival(record: StoredRecord): ArrivalRecord {
  const { isHeld, bootId, ...arrival } = parse(arrivalSchema, record);
  return { ...arrival, ...(isHeld && { isHeld }), ...(typeof bootId === 'string' && { bootId }) };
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
  const queued = parse(queuedSchema, record);
  return { ...queued, options: validateMigrateOptions(queued.options) };
}

export function decodeGuestRecord(record: StoredRecord): GuestRecord {
  const { difference, ...guest } = parse(guestSchema, record);
  return { ...guest, ...(difference && { difference }) };
}

function parse<T>(
  schema: z.ZodType<T>,
  record: StoredRecord,
  upgrade = (fields: Fields) => fields,
): T {
  const parsed = schema.safeParse(upgrade(Object(readJson(record.value))), PARSE_OPTIONS);
  if (parsed.success) return parsed.data;
  throw corruptRecordError(record, mainIssueOf(parsed.error).path.join('.'));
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
