/** Parses QEMU's replies to `query-status` and `query-migrate`. Malformed fields read as absent. */

import type { VmFault } from '../../ports/vm-problems.ts';
import type { PauseCause } from '../../ports/vmm/process.ts';
import { DwcpError } from '../../util/errors.ts';
import { fieldsOf } from './answers.ts';

export interface MigrationInfo {
  /** `none` before the first migration. */
  readonly status: string;
  readonly errorText: string | null;
  /** Why QEMU would refuse any migration, in one line. Present before the first migration too. */
  readonly blocker: string | null;
  readonly normalPages: number;
  readonly zeroPages: number;
  readonly remainingBytes: number;
  /** Excludes the RAM blocks that `x-ignore-shared` skips. */
  readonly totalBytes: number;
  readonly dirtyPagesPerSec: number;
  /** How often QEMU has looked for dirty pages, which begins a pass over the RAM. */
  readonly pass: number;
}

const BLOCKER_TEXT_LENGTH_MAX = 1_000;
const FINISHED_STATUSES: ReadonlySet<string> = new Set([
  'none',
  'completed',
  'failed',
  'cancelled',
]);
/** The run states of a VM that QEMU's migration paused. */
const PAUSED_BY_MIGRATION: ReadonlySet<string> = new Set(['finish-migrate', 'postmigrate']);
/** The run states after a `stop` from any client. `prelaunch` means that a reset followed. */
const PAUSED_BY_COMMAND: ReadonlySet<string> = new Set(['paused', 'prelaunch']);
/** A suspended VM counts as live, because `cont` leaves it asleep. */
const LIVE_RUN_STATES: ReadonlySet<string> = new Set(['running', 'suspended']);
/** The run states that QEMU can leave for a switchover, and enter on arrival. In others it may abort. */
const MIGRATABLE_RUN_STATES: ReadonlySet<string> = new Set([
  ...LIVE_RUN_STATES,
  ...PAUSED_BY_COMMAND,
  ...PAUSED_BY_MIGRATION,
  ...['shutdown', 'io-error', 'watchdog', 'guest-panicked'],
]);
const FAULT_BY_RUN_STATE: ReadonlyMap<string, VmFault> = new Map([
  ['io-error', 'ioError'],
  ['guest-panicked', 'panicked'],
  ['watchdog', 'watchdog'],
  ['internal-error', 'internalError'],
]);

export function parseMigrationInfo(answer: unknown): MigrationInfo {
  const ram = field(answer, 'ram');
  const reasons = field(answer, 'blocked-reasons');
  const blocker = Array.isArray(reasons)
    ? reasons.join('; ').slice(0, BLOCKER_TEXT_LENGTH_MAX)
    : '';
  return {
    status: textField(answer, 'status') ?? 'none',
    errorText: textField(answer, 'error-desc'),
    blocker: blocker === '' ? null : blocker,
    normalPages: counterFieldOrZero(ram, 'normal'),
    zeroPages: counterFieldOrZero(ram, 'duplicate'),
    remainingBytes: counterFieldOrZero(ram, 'remaining'),
    totalBytes: counterFieldOrZero(ram, 'total'),
    dirtyPagesPerSec: counterFieldOrZero(ram, 'dirty-pages-rate'),
    pass: counterFieldOrZero(ram, 'dirty-sync-count'),
  };
}

export function isMigrationOver({ status = 'none' }: { readonly status?: string }): boolean {
  return FINISHED_STATUSES.has(status);
}

export function isPostcopy({ status }: MigrationInfo): boolean {
  return status.startsWith('postcopy-');
}

/** The run state in an answer to `query-status`. */
export function runStateOf(answer: unknown): string {
  return textField(answer, 'status') ?? 'unknown';
}

/** True unless the answer to `query-status` says that the VM does not run. */
export function mayBeRunning(answer: unknown): boolean {
  return field(answer, 'running') !== false;
}

export function isLiveRunState(status: string): boolean {
  return LIVE_RUN_STATES.has(status);
}

/** Never after a migration, which another program may have made, so that the VM runs elsewhere. */
export function isResumableRunState(status: string): boolean {
  return ['paused', 'io-error', 'watchdog'].includes(status);
}

export function faultOfRunState(status: string): VmFault | null {
  return FAULT_BY_RUN_STATE.get(status) ?? null;
}

/** Null if a VM in this run state is known to survive a migration. */
export function refusalOfRunState(vm: string, status: string): DwcpError | null {
  if (MIGRATABLE_RUN_STATES.has(status)) return null;
  const what = `"${vm}" is paused in QEMU's run state "${status}", in which it cannot migrate safely`;
  const hint =
    status === 'restore-vm'
      ? 'Loading a snapshot failed. Load one again, or resume the VM if QEMU had not yet reverted a disk.'
      : 'Find out what paused it, and resume or reset it first.';
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint });
}

export function isPausedByMigration(status: string): boolean {
  return PAUSED_BY_MIGRATION.has(status);
}

/** Whether a migration caused this run state, so that dwcp may undo it. */
export function isPausedByDwcp(status: string, cause: PauseCause): boolean {
  if (cause === 'own') return false;
  return PAUSED_BY_MIGRATION.has(status) || (cause === 'stopped' && PAUSED_BY_COMMAND.has(status));
}

function field(value: unknown, name: string): unknown {
  return fieldsOf(value)[name];
}

function textField(value: unknown, name: string): string | null {
  const fieldValue = field(value, name);
  return typeof fieldValue === 'string' ? fieldValue : null;
}

function counterFieldOrZero(value: unknown, name: string): number {
  const fieldValue = field(value, name);
  return typeof fieldValue === 'number' && fieldValue > 0 ? fieldValue : 0;
}
