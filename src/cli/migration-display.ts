/**
 * Shows a migration's progress on stderr: a progress bar on a terminal, otherwise one line per step
 * or round.
 */

import { describeHeldMigration, PHASE_LABELS } from '../agent/migration-text.ts';
import type { MigrationProgress, MigrationStatus, MoveCheck } from '../api.ts';
import { formatBytes, formatRate } from '../util/units.ts';
import { printNote } from './output.ts';
import { createProgressBar } from './progress-bar.ts';

export interface MigrationDisplay {
  update(progress: MigrationProgress): void;
  stop(): void;
}

export function createMigrationDisplay(): MigrationDisplay {
  return process.stderr.isTTY ? createBarDisplay() : createLineDisplay();
}

function createBarDisplay(): MigrationDisplay {
  const bar = createProgressBar({ format: '{bar} {percentage}% | {facts}' });
  bar.start(100, 0, { facts: PHASE_LABELS.preflight });
  return {
    update: (progress) =>
      bar.update(Math.floor(percentDone(progress)), { facts: describeProgress(progress) }),
    stop: () => bar.stop(),
  };
}

function createLineDisplay(): MigrationDisplay {
  let lastStep = '';
  return {
    update: (progress) => {
      const { phase, round, isWaiting, hold } = progress;
      // A held migration may run thousands of rounds.
      const detail = hold?.isHolding
        ? `${hold.downtimeMs === null} ${hold.problem?.message}`
        : round;
      const step = `${phase} ${detail} ${isWaiting}`;
      if (step === lastStep) return;
      lastStep = step;
      printNote(describeProgress(progress));
    },
    stop: () => {},
  };
}

/**
 * Progress is computed from the remaining bytes, so the bar moves backwards when the guest dirties
 * memory faster than it is copied.
 */
function percentDone(progress: MigrationProgress): number {
  if (progress.totalBytes === 0) return 0;
  const remainingBytes = Math.min(progress.remainingBytes, progress.totalBytes);
  return 100 * (1 - remainingBytes / progress.totalBytes);
}

export function describeProgress(progress: MigrationProgress): string {
  const { phase, round, etaMs, reason } = progress;
  if (progress.isWaiting) return `waiting: ${reason}`;
  if (progress.hold?.isHolding) return `holding: ${describeHeldMigration(progress)}`;
  // Rates are shown only while memory is being copied, and only once some of it has arrived.
  const isCopying = phase === 'precopy' || phase === 'postcopy';
  if (!isCopying || progress.goodputBytesPerSec === 0) return `${PHASE_LABELS[phase]}: ${reason}`;
  const facts = [
    `${PHASE_LABELS[phase]} at ${formatRate(progress.goodputBytesPerSec)}`,
    ...(round > 0 ? [`round ${round}`] : []),
    `${formatBytes(progress.remainingBytes)} left`,
    ...(etaMs === null ? [] : [`ETA ${seconds(etaMs.low)}-${seconds(etaMs.high)} s`]),
  ];
  return reason === '' ? facts.join(', ') : `${facts.join(', ')}: ${reason}`;
}

function seconds(ms: number): string {
  return (ms / 1000).toFixed(1);
}

export function describeMigrationCheck(check: MoveCheck): string {
  const { guest, from, to, memoryReason, disks, dirtyBytesPerSec } = check;
  const dirtyRateSuffix =
    dirtyBytesPerSec === null ? '' : `; the guest writes ${formatRate(dirtyBytesPerSec)}`;
  const dataPath =
    memoryReason === null ? 'direct path (shared RAM)' : `QEMU's migration stream: ${memoryReason}`;
  return [
    `${guest} can move ${from} -> ${to}${check.wouldWait ? ', after other migrations have finished' : ''}`,
    `memory  ${check.isStopped ? 'none: the VM is stopped' : dataPath}`,
    ...disks.map(({ name, usedBytes }) => `disk    ${name}, ${formatBytes(usedBytes)}`),
    `size    ${formatBytes(check.totalBytes)} before compression${dirtyRateSuffix}`,
    `time    ${describeExpectedDuration(check)}`,
    ...(check.notes ?? []),
    ...check.warnings.map((warning) => `warning: ${warning}`),
  ].join('\n');
}

function describeExpectedDuration({ bytesPerSec, totalMs }: MoveCheck): string {
  if (bytesPerSec === null)
    return 'unknown: no migration has measured this link yet; give its rate with --max-bandwidth';
  const rate = formatRate(bytesPerSec);
  if (totalMs !== null) return `about ${(totalMs / 1000).toFixed(1)} s at ${rate}`;
  return `may not converge at ${rate} unless the VM is throttled`;
}

/** One line for each migration that waits for its cutover. */
export function describeHeldMigrations(migrations: readonly MigrationStatus[]): readonly string[] {
  return migrations
    .filter(({ hold }) => hold !== null)
    .map((each) => `${each.guest} (${each.migrationId}) is held: ${describeHeldMigration(each)}`);
}
