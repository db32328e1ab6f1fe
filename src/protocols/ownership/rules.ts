/**
 * The effect of each command on one VM. Every rule is conditional on (vm, epoch, migrationId), so a
 * command that is late, repeated or from before a restart changes nothing. An aborted migration
 * stays aborted.
 */
import type {
  Attestation,
  DocumentCommand,
  EraCommand,
  HostCommand,
  OwnershipCommand,
  OwnershipRefusal,
  VmOwnership,
} from '../../ports/ownership/types.ts';

export interface VmRecord {
  readonly state: VmOwnership;
  /**
   * The ids of the latest migrations that were aborted since the VM's ownership epoch last changed.
   * They can never be prepared or committed.
   */
  readonly aborted: readonly string[];
}

/**
 * How many aborted migration ids are remembered per VM, to refuse their late commands. This is
 * enough, because a retried command arrives seconds late, not sixteen migrations late.
 */
const ABORTED_IDS_KEPT_MAX = 16;

export type VmCommand = Exclude<
  OwnershipCommand,
  | HostCommand
  | EraCommand
  | Attestation
  | DocumentCommand
  | {
      readonly type:
        | 'begin'
        | 'upgrade'
        | 'ran'
        | 'batch'
        | 'leases'
        | 'renew'
        | 'suspend'
        | 'presence'
        | 'ended'
        | 'waits'
        | 'report';
    }
>;

/** `next` is the record after the command; null when there is no such VM (any more). */
export type CommandResult =
  | { readonly ok: true; readonly next: VmRecord | null }
  | { readonly ok: false; readonly code: OwnershipRefusal };

/** `newEpoch` is the epoch to assign if the command registers a new VM. */
export function applyVmCommand(
  record: VmRecord | null,
  command: VmCommand,
  newEpoch: number,
): CommandResult {
  switch (command.type) {
    case 'register':
      return register(record, command, newEpoch);
    case 'unregister':
      return unregister(record, command);
    case 'prepare':
      return record === null ? refused('unknownVm') : prepare(record, command);
    case 'commit':
      return record === null ? refused('unknownVm') : commit(record, command);
    case 'abort':
      return record === null ? refused('unknownVm') : abort(record, command);
    case 'claim':
      return record === null ? refused('unknownVm') : claim(record, command);
  }
}

type Command<T> = Extract<VmCommand, { readonly type: T }>;

function register(
  record: VmRecord | null,
  { vm, host }: Command<'register'>,
  newEpoch: number,
): CommandResult {
  if (record !== null)
    return record.state.owner === host ? accepted(record) : refused('otherOwner');
  const by = { type: 'registered' } as const;
  return accepted(newRecord({ vm, owner: host, epoch: newEpoch, by, migration: null }));
}

/**
 * Refused while a migration is prepared, because its destination may have the only copy of the VM.
 */
function unregister(
  record: VmRecord | null,
  { host, epoch }: Command<'unregister'>,
): CommandResult {
  if (record === null) return { ok: true, next: null };
  const { state } = record;
  if (state.owner !== host) return refused('otherOwner');
  if (state.epoch !== epoch) return refused('otherEpoch');
  return state.migration === null ? { ok: true, next: null } : refused('migrationPrepared');
}

function prepare(record: VmRecord, command: Command<'prepare'>): CommandResult {
  const { state } = record;
  const { epoch, migrationId, from, to, ifHeld } = command;
  if (isMigrationDecided(record, migrationId)) return refused('migrationDecided');
  if (state.owner !== from) return refused('otherOwner');
  if (state.epoch !== epoch) return refused('otherEpoch');
  if (from === to) return refused('sameHost');
  const { migration } = state;
  if (migration === null) {
    const prepared = { migrationId, to, ...(ifHeld && { ifHeld }) };
    return accepted({ ...record, state: { ...state, migration: prepared } });
  }
  const isSameMigration = migration.migrationId === migrationId && migration.to === to;
  return isSameMigration ? accepted(record) : refused('migrationPrepared');
}

function commit(record: VmRecord, command: Command<'commit'>): CommandResult {
  const { state, aborted } = record;
  const { vm, epoch, migrationId, host } = command;
  if (isOwnedThroughMigration(state, migrationId) && state.epoch === epoch + 1) {
    return state.owner === host ? accepted(record) : refused('notDestination');
  }
  if (state.epoch !== epoch) return refused('otherEpoch');
  if (aborted.includes(migrationId)) return refused('migrationDecided');
  const { migration } = state;
  if (migration?.migrationId !== migrationId) return refused('otherMigration');
  if (migration.to !== host) return refused('notDestination');
  const by = { type: 'migrated', migrationId, from: state.owner } as const;
  return accepted(newRecord({ vm, owner: host, epoch: epoch + 1, by, migration: null }));
}

function abort(record: VmRecord, command: Command<'abort'>): CommandResult {
  const { state, aborted } = record;
  const { epoch, migrationId, host } = command;
  if (isOwnedThroughMigration(state, migrationId)) return refused('migrationDecided');
  if (state.epoch !== epoch) return refused('otherEpoch');
  if (aborted.includes(migrationId)) return accepted(record);
  const { migration } = state;
  if (migration === null) {
    // The owner's abort reached the log before the `prepare` command that starts the migration.
    // Remember the abort, so that the late `prepare` is refused.
    if (state.owner !== host) return refused('otherMigration');
    return accepted(withAbortedMigration(record, migrationId));
  }
  if (migration.migrationId !== migrationId) return refused('otherMigration');
  if (host !== state.owner && host !== migration.to) return refused('notDestination');
  return accepted(
    withAbortedMigration({ ...record, state: { ...state, migration: null } }, migrationId),
  );
}

function claim({ state, ...record }: VmRecord, command: Command<'claim'>): CommandResult {
  const { vm, epoch, host, operator } = command;
  const { by, owner } = state;
  const isAlreadyClaimed =
    by.type === 'claimed' &&
    state.epoch === epoch + 1 &&
    owner === host &&
    by.operator === operator;
  if (isAlreadyClaimed) return accepted({ state, ...record });
  if (state.epoch !== epoch) return refused('otherEpoch');
  if (owner === host) return refused('sameHost');
  const claimOrigin = { type: 'claimed', operator, from: owner } as const;
  return accepted(
    newRecord({ vm, owner: host, epoch: epoch + 1, by: claimOrigin, migration: null }),
  );
}

function withAbortedMigration({ state, aborted }: VmRecord, migrationId: string): VmRecord {
  return { state, aborted: [...aborted, migrationId].slice(-ABORTED_IDS_KEPT_MAX) };
}

function isMigrationDecided({ state, aborted }: VmRecord, migrationId: string): boolean {
  return aborted.includes(migrationId) || isOwnedThroughMigration(state, migrationId);
}

function isOwnedThroughMigration({ by }: VmOwnership, migrationId: string): boolean {
  return by.type === 'migrated' && by.migrationId === migrationId;
}

function newRecord(state: VmOwnership): VmRecord {
  return { state, aborted: [] };
}

function accepted(next: VmRecord): CommandResult {
  return { ok: true, next };
}

function refused(code: OwnershipRefusal): CommandResult {
  return { ok: false, code };
}
