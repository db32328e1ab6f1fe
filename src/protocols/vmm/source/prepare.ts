/**
 * The QMP commands that configure a QEMU as the source of a migration. None of them pauses or
 * resumes the VM.
 */

import type { MigrationSettings } from '../../../ports/vmm/process.ts';
import { DwcpError } from '../../../util/errors.ts';
import { command, type QmpSequence, runCommand, runCommands } from '../qmp-sequence.ts';
import { commandsToPrepare, type MigrationFeatures } from '../settings.ts';
import {
  isMigrationOver,
  type MigrationInfo,
  parseMigrationInfo,
  refusalOfRunState,
  runStateOf,
} from '../status.ts';
import { DIRECT_DOWNTIME_LIMIT_MS } from './unshared-ram.ts';

/**
 * The `downtime-limit` given to QEMU. QEMU pauses the VM as soon as the remaining memory fits its
 * limit, and would use all of a generous one. This low limit keeps QEMU copying until dwcp, which
 * knows the link's rates, pauses the VM.
 */
export const STREAM_DOWNTIME_LIMIT_MS = 5;

export function throwIfAlreadyMigrating(vm: string, info: MigrationInfo): void {
  if (isMigrationOver(info)) return;
  const what = `"${vm}" is already in a QEMU migration that dwcp did not start (${info.status})`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'Cancel it with QMP migrate_cancel first.',
  });
}

export function* checkMigratableRunState(vm: string): QmpSequence<void> {
  const refusal = refusalOfRunState(vm, runStateOf(yield* runCommand('query-status')));
  if (refusal !== null) throw refusal;
}

export function* checkNoMigration(vm: string): QmpSequence<void> {
  throwIfAlreadyMigrating(vm, parseMigrationInfo(yield* runCommand('query-migrate')));
}

export function* prepareStreamMigration(
  currentSettings: MigrationSettings,
  features: MigrationFeatures,
): QmpSequence<void> {
  const limits = command('migrate-set-parameters', {
    // Turn off QEMU's own bandwidth limit. dwcp's rate limit and flow control already slow QEMU
    // down, and a second limit would only mask them.
    'max-bandwidth': 0,
    'downtime-limit': STREAM_DOWNTIME_LIMIT_MS,
    ...(features.mayPostcopy ? { 'max-postcopy-bandwidth': 0 } : {}),
  });
  yield* runCommands(...commandsToPrepare(currentSettings, 'source', features), limits);
}

export function* prepareDirectPathMigration(
  currentSettings: MigrationSettings,
  hasDisks: boolean,
): QmpSequence<void> {
  yield* runCommands(
    ...commandsToPrepare(currentSettings, 'source', { hasDisks, isDirect: true }),
    command('migrate-set-parameters', {
      'max-bandwidth': 0,
      'downtime-limit': DIRECT_DOWNTIME_LIMIT_MS,
    }),
  );
}
