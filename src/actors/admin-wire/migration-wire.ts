/** Converts migrations between the node's types and the admin service's messages. */
import { type admin, dwcp } from '#wire';
import type {
  MigrateOptions,
  MigrationProgress,
  MigrationReceipt,
  MigrationStatus,
  MoveCheck,
  Problem,
} from '../../api.ts';
import {
  defaultMessage,
  type Encodable,
  emptyAsNull,
  narrowToUnions,
  omitEmpty,
} from './messages.ts';

/** Does not compile while an option lacks its field. */
type MigrateRequest = Pick<
  admin.MigrateRequest,
  keyof MigrateOptions | 'guest' | 'noSharedRam' | 'usesDefaultThrottle'
>;

export function migrateRequestToWire(
  guest: string,
  options: MigrateOptions,
): Encodable<MigrateRequest> {
  return {
    guest,
    ...options,
    noSharedRam: options.sharedRam === false,
    usesDefaultThrottle: options.throttlePercentMax === undefined,
  };
}

/**
 * The request's fields have the names of the options. Unless a field is `optional`, 0, false and
 * empty mean unset. The node checks the values.
 */
export function migrateOptionsFromWire(wire: admin.MigrateRequest): MigrateOptions {
  const { guest: _guest, to, diskChoices, overwriteDisks, noSharedRam, ...rest } = wire;
  const { usesDefaultThrottle, throttlePercentMax, ...scalars } = rest;
  const unset: Record<string, unknown> = defaultMessage(dwcp.AdminMigrateRequest);
  return {
    to,
    ...Object.fromEntries(Object.entries(scalars).filter(([name, value]) => value !== unset[name])),
    ...(!usesDefaultThrottle && { throttlePercentMax }),
    ...(noSharedRam && { sharedRam: false }),
    ...(Object.keys(diskChoices).length === 0 ? {} : { diskChoices, overwriteDisks }),
  };
}

export function moveCheckFromWire(wire: admin.MoveCheck): MoveCheck {
  return {
    ...omitEmpty(wire, 'notes', 'isStopped'),
    memory: wire.memory === 'direct' ? 'direct' : 'stream',
  };
}

export function problemFromWire(wire: admin.Problem | null): Problem | null {
  return wire && emptyAsNull(wire, 'hint');
}

export function progressToWire({ etaMs, ...rest }: MigrationProgress): Encodable<admin.Progress> {
  return { ...rest, eta: etaMs && { lowMs: etaMs.low, highMs: etaMs.high } };
}

export function progressFromWire(wire: admin.Progress): MigrationProgress {
  const { eta, reason, maxBandwidth, hold, ...counters } = wire;
  return narrowToUnions({
    ...counters,
    etaMs: eta && { low: eta.lowMs, high: eta.highMs },
    reason,
    maxBandwidth,
    hold: hold && { ...hold, problem: problemFromWire(hold.problem) },
  });
}

export function receiptFromWire(wire: admin.Receipt): MigrationReceipt {
  return narrowToUnions({
    ...emptyAsNull(
      omitEmpty(wire, 'missedDowntimeLimitMs', 'isStopped'),
      'transport',
      'transportFallback',
      'memory',
      'memoryReason',
      'unverifiedReason',
    ),
    comparison: wire.comparison === 'keyed' ? 'keyed' : null,
  });
}

export function migrationToWire(migration: MigrationStatus): Encodable<admin.Migration> {
  const { code: errorCode, message: errorMessage, hint: errorHint } = migration.error ?? {};
  return { ...migration, progress: progressToWire(migration), errorCode, errorMessage, errorHint };
}

export function migrationFromWire(wire: admin.Migration): MigrationStatus {
  const { guest, from, to, errorCode: code, errorMessage: message, errorHint: hint } = wire;
  return {
    ...progressFromWire(wire.progress ?? defaultMessage(dwcp.AdminProgress)),
    guest,
    from,
    to,
    side: wire.side === 'destination' ? 'destination' : 'source',
    error: code ? problemFromWire({ code, message, hint }) : null,
    receipt: wire.receipt && receiptFromWire(wire.receipt),
  };
}
