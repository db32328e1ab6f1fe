/**
 * The binary encoding of commands, answers and VMs: one byte for the kind, then the fields in the
 * order of the type. A number takes eight bytes, and a name has a one-byte length prefix.
 */

import type {
  ConsensusRole,
  DocumentDraft,
  OwnershipAnswer,
  OwnershipCommand,
  OwnershipOrigin,
  OwnershipRefusal,
  PreparedMigration,
  ReplacedHost,
  VmOwnership,
} from '../../ports/ownership/types.ts';
import { ByteReader, ByteWriter } from './bytes.ts';
import {
  readBatch,
  readLease,
  readLeaseCommand,
  writeBatch,
  writeLease,
  writeLeaseCommand,
} from './collections/codec.ts';
import { readAttestation, readConsent, writeAttestation, writeConsent } from './era-codec.ts';
import { readEventNote, writeEventNote } from './event-codec.ts';
import { readRunReport, writeRunReport } from './history/codec.ts';
import { readRenewal, writeRenewal } from './host-leases.ts';
import { readRunEnd, writeRunEnd } from './wanted.ts';

/** A command's index is its encoded byte, so only append to this list. */
const COMMAND_TYPES = [
  'register',
  'unregister',
  'prepare',
  'commit',
  'abort',
  'claim',
  'begin',
  'join',
  'setRole',
  'dismiss',
  'locate',
  'attestFreeze',
  'vouch',
  'consent',
  'withdraw',
  'put',
  'annotate',
  'barrier',
  'upgrade',
  'ran',
  'batch',
  'ended',
  'waits',
  'leases',
  'renew',
  'report',
  'suspend',
  'presence',
] as const satisfies readonly OwnershipCommand['type'][];

const REFUSAL_CODES: readonly OwnershipRefusal[] = [
  'unknownVm',
  'otherOwner',
  'otherEpoch',
  'otherMigration',
  'migrationPrepared',
  'migrationDecided',
  'notDestination',
  'sameHost',
  'clonedDirectory',
  'full',
  'unknownHost',
  'hostInUse',
  'lastVoter',
  'otherSeat',
  'eraOver',
  'unfitMotion',
  'notFenced',
  'notVouched',
  'otherRevision',
  'leaseLost',
  'suspended',
];

/** The roles that a host can have in consensus. A role's index is its encoded byte. */
const CONSENSUS_ROLES: readonly ConsensusRole[] = ['none', 'learner', 'voter'];

const OWNERSHIP_ORIGINS = ['registered', 'migrated', 'claimed'] as const;
const OK_ANSWER_BYTE = 255;
/** In place of a command's type: a note follows, and then the command. */
const NOTE_BYTE = 254;
/** Likewise for a lease, after any note. It also precedes the migration of a VM that has one. */
const GUARD_BYTE = 253;
/** Appended to a `prepare` command if the migration copies disks, from data format 3 on. */
const COPIES_DISKS_FLAG_BYTE = 1;
const STAYS_STOPPED_FLAG_BYTE = 1;

export function encodeCommand(command: OwnershipCommand): Uint8Array {
  const writer = new ByteWriter();
  if (command.event) writeEventNote(writer.byte(NOTE_BYTE), command.event);
  if (command.ifHeld) writeLease(writer.byte(GUARD_BYTE), command.ifHeld);
  writer.byte(COMMAND_TYPES.indexOf(command.type));
  switch (command.type) {
    case 'register':
      writer.name(command.vm).name(command.host);
      return (command.staysStopped ? writer.byte(STAYS_STOPPED_FLAG_BYTE) : writer).finish();
    case 'unregister':
      return writer.name(command.vm).name(command.host).number(command.epoch).finish();
    case 'prepare':
      writer.name(command.vm).number(command.epoch).name(command.migrationId);
      writer.name(command.from).name(command.to);
      return (command.copiesDisks ? writer.byte(COPIES_DISKS_FLAG_BYTE) : writer).finish();
    case 'commit':
      writer.name(command.vm).number(command.epoch).name(command.migrationId);
      return writer.name(command.host).finish();
    case 'abort':
      writer.name(command.vm).number(command.epoch).name(command.migrationId);
      return writer.name(command.host).text(command.reason).finish();
    case 'claim':
      writer.name(command.vm).number(command.epoch);
      writer.name(command.host).name(command.operator);
      return (command.expiredRenewal ? writer.number(command.expiredRenewal) : writer).finish();
    case 'renew':
      return writeRenewal(writer, command).finish();
    case 'suspend':
      return writer.name(command.host).byte(Number(command.isSuspended)).finish();
    case 'presence':
      writer.name(command.host).number(command.bootCount).byte(Number(command.isLeaving));
      return writer.list(command.unreachable, (host) => writer.name(host)).finish();
    case 'begin':
      return writer.name(command.host).number(command.bootCount).name(command.nonce).finish();
    case 'join':
    case 'barrier':
    case 'report':
      return writer.name(command.host).finish();
    case 'locate':
      return writer.name(command.host).name(command.address).finish();
    case 'setRole':
      writeRoleChange(writer.name(command.host), command.role, command.replaces);
      return writer.finish();
    case 'dismiss':
      return writer
        .name(command.host)
        .byte(command.isFenced ? 1 : 0)
        .finish();
    case 'attestFreeze':
    case 'vouch':
      return writeAttestation(writer, command).finish();
    case 'consent':
      return writeConsent(writer.number(command.era), command).finish();
    case 'withdraw':
      return writer.number(command.era).name(command.host).finish();
    case 'put':
      return writeDraft(writer, command).finish();
    case 'ran':
      return writeRunReport(writer, command).finish();
    case 'ended':
      return writeRunEnd(writer.name(command.vm), command).finish();
    case 'waits':
      return writer.name(command.vm).name(command.host).text(command.obstacle).finish();
    case 'batch':
      return writeBatch(writer, command).finish();
    case 'leases':
      return writeLeaseCommand(writer, command).finish();
    case 'annotate':
      writer.name(command.host).name(command.key).number(command.revision);
      return writer.name(command.note).finish();
    case 'upgrade':
      return writer.name(command.host).name(command.identity).finish();
  }
}

/** Null for bytes that {@link encodeCommand} never writes. */
export function decodeCommand(bytes: Uint8Array): OwnershipCommand | null {
  const reader = new ByteReader(bytes);
  const firstByte = reader.byte();
  const note = firstByte === NOTE_BYTE ? readEventNote(reader) : null;
  const nextByte = note ? reader.byte() : firstByte;
  const ifHeld = nextByte === GUARD_BYTE ? readLease(reader) : null;
  const command = readCommand(ifHeld ? reader.byte() : nextByte, reader);
  if (command === null || !reader.isWhole) return null;
  return { ...command, ...(note && { event: note }), ...(ifHeld && { ifHeld }) };
}

function readCommand(typeByte: number, reader: ByteReader): OwnershipCommand | null {
  const readName = (): string => reader.name();
  const type = COMMAND_TYPES[typeByte];
  switch (type) {
    case 'register': {
      const register = { type, vm: readName(), host: readName() };
      if (reader.isWhole) return register;
      return reader.byte() === STAYS_STOPPED_FLAG_BYTE
        ? { ...register, staysStopped: true }
        : reader.markMalformed(null);
    }
    case 'unregister':
      return { type, vm: readName(), host: readName(), epoch: reader.number() };
    case 'prepare': {
      const prepare = { type, ...readMigrationFields(reader), from: readName(), to: readName() };
      if (reader.isWhole) return prepare;
      return reader.byte() === COPIES_DISKS_FLAG_BYTE
        ? { ...prepare, copiesDisks: true }
        : reader.markMalformed(null);
    }
    case 'commit':
      return { type, ...readMigrationFields(reader), host: readName() };
    case 'abort':
      return { type, ...readMigrationFields(reader), host: readName(), reason: readName() };
    case 'claim': {
      const run = { vm: readName(), epoch: reader.number() };
      const claim = { type, ...run, host: readName(), operator: readName() };
      if (reader.isWhole) return claim;
      const expiredRenewal = reader.number();
      return expiredRenewal > 0 ? { ...claim, expiredRenewal } : reader.markMalformed(null);
    }
    case 'renew':
      return readRenewal(reader);
    case 'suspend':
      return { type, host: readName(), isSuspended: reader.flag() };
    case 'presence': {
      const agent = { host: readName(), bootCount: reader.number() };
      return { type, ...agent, isLeaving: reader.flag(), unreachable: reader.list(readName) };
    }
    case 'begin':
      return { type, host: readName(), bootCount: reader.number(), nonce: readName() };
    case 'join':
    case 'barrier':
    case 'report':
      return { type, host: readName() };
    case 'locate':
      return { type, host: readName(), address: readName() };
    case 'setRole':
      return { type, host: readName(), ...readRoleChange(reader) };
    case 'dismiss':
      return { type, host: readName(), isFenced: reader.flag() };
    case 'attestFreeze':
    case 'vouch':
      return readAttestation(reader, type);
    case 'consent':
      return { type, era: reader.number(), ...readConsent(reader) };
    case 'withdraw':
      return { type, era: reader.number(), host: readName() };
    case 'put':
      return { type, ...readDraft(reader) };
    case 'ended':
      return { type, vm: readName(), ...readRunEnd(reader) };
    case 'waits':
      return { type, vm: readName(), host: readName(), obstacle: readName() };
    case 'ran':
      return readRunReport(reader);
    case 'batch':
      return readBatch(reader);
    case 'leases':
      return readLeaseCommand(reader);
    case 'annotate':
      return {
        type,
        host: readName(),
        key: readName(),
        revision: reader.number(),
        note: readName(),
      };
    case 'upgrade':
      return { type, host: readName(), identity: readName() };
    default:
      return reader.markMalformed(null);
  }
}

function readMigrationFields(reader: ByteReader): {
  readonly vm: string;
  readonly epoch: number;
  readonly migrationId: string;
} {
  return { vm: reader.name(), epoch: reader.number(), migrationId: reader.name() };
}

export function encodeAnswer(answer: OwnershipAnswer): Uint8Array {
  const writer = new ByteWriter().byte(
    answer.ok ? OK_ANSWER_BYTE : REFUSAL_CODES.indexOf(answer.code),
  );
  writer.byte(answer.vm === null ? 0 : 1);
  if (answer.vm !== null) writeVmOwnership(writer, answer.vm);
  return writer.finish();
}

/** Null for bytes that {@link encodeAnswer} never writes. */
export function decodeAnswer(bytes: Uint8Array): OwnershipAnswer | null {
  const reader = new ByteReader(bytes);
  const statusByte = reader.byte();
  const vm = reader.optional(() => readVmOwnership(reader));
  const code = REFUSAL_CODES[statusByte];
  if (!reader.isWhole || (statusByte !== OK_ANSWER_BYTE && code === undefined)) return null;
  return code === undefined ? { ok: true, vm } : { ok: false, code, vm };
}

export function writeVmOwnership(
  writer: ByteWriter,
  { vm, owner, epoch, by, migration }: VmOwnership,
): void {
  writer.name(vm).name(owner).number(epoch).byte(OWNERSHIP_ORIGINS.indexOf(by.type));
  if (by.type === 'migrated') writer.name(by.migrationId).name(by.from);
  if (by.type === 'claimed') writer.name(by.operator).name(by.from);
  if (migration?.ifHeld) writeLease(writer.byte(GUARD_BYTE), migration.ifHeld);
  else writer.byte(migration === null ? 0 : 1);
  if (migration !== null) writer.name(migration.migrationId).name(migration.to);
}

export function readVmOwnership(reader: ByteReader): VmOwnership {
  return {
    vm: reader.name(),
    owner: reader.name(),
    epoch: reader.number(),
    by: readOwnershipOrigin(reader),
    migration: readPreparedMigration(reader),
  };
}

function readPreparedMigration(reader: ByteReader): PreparedMigration | null {
  const mark = reader.byte();
  if (mark === 0) return null;
  if (mark !== 1 && mark !== GUARD_BYTE) return reader.markMalformed(null);
  const guard = mark === GUARD_BYTE && { ifHeld: readLease(reader) };
  return { migrationId: reader.name(), to: reader.name(), ...guard };
}

function readOwnershipOrigin(reader: ByteReader): OwnershipOrigin {
  const type = OWNERSHIP_ORIGINS[reader.byte()];
  switch (type) {
    case 'registered':
      return { type };
    case 'migrated':
      return { type, migrationId: reader.name(), from: reader.name() };
    case 'claimed':
      return { type, operator: reader.name(), from: reader.name() };
    default:
      return reader.markMalformed({ type: 'registered' });
  }
}

export function writeRoleChange(
  writer: ByteWriter,
  role: ConsensusRole,
  replaces: ReplacedHost | null,
): void {
  writer.byte(CONSENSUS_ROLES.indexOf(role)).byte(replaces === null ? 0 : 1);
  if (replaces !== null) writer.name(replaces.host).byte(replaces.isFenced ? 1 : 0);
}

export function readRoleChange(reader: ByteReader): {
  readonly role: ConsensusRole;
  readonly replaces: ReplacedHost | null;
} {
  return {
    role: CONSENSUS_ROLES[reader.byte()] ?? reader.markMalformed('none'),
    replaces: reader.optional(() => ({ host: reader.name(), isFenced: reader.flag() })),
  };
}

export function writeDraft(writer: ByteWriter, draft: DocumentDraft): ByteWriter {
  writer.name(draft.host).name(draft.key).number(draft.revision);
  return writer.optional(draft.text, (text) => writer.document(text));
}

export function readDraft(reader: ByteReader): DocumentDraft {
  const [host, key, revision] = [reader.name(), reader.name(), reader.number()];
  return { host, key, revision, text: reader.optional(() => reader.document()) };
}
