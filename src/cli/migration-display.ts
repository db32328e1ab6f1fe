/** A running migration on stderr: a bar on a terminal, one line per round elsewhere. */
import { Presets, SingleBar } from 'cli-progress';
import type { MigrationProgress, MoveCheck } from '../api.ts';
import { formatBytes, formatRate } from '../util/units.ts';

export interface MigrationDisplay {
  update(progress: MigrationProgress): void;
  stop(): void;
}

export function showMigration(): MigrationDisplay {
  return process.stderr.isTTY ? showBar() : showLines();
}

function showBar(): MigrationDisplay {
  const bar = new SingleBar(
    {
      format: '{bar} {percentage}% | {facts}',
      stream: process.stderr,
      hideCursor: true,
      barsize: 24,
    },
    Presets.shades_classic,
  );
  bar.start(100, 0, { facts: 'preflight' });
  return {
    update: (progress) =>
      bar.update(Math.floor(percentDone(progress)), { facts: describeProgress(progress) }),
    stop: () => bar.stop(),
  };
}

function showLines(): MigrationDisplay {
  let last = '';
  return {
    update: (progress) => {
      const step = `${progress.phase} ${progress.round} ${progress.isWaiting}`;
      if (step === last) return;
      last = step;
      process.stderr.write(`${describeProgress(progress)}\n`);
    },
    stop: () => {},
  };
}

/** Progress derives from the remaining bytes, so the bar moves backwards when the guest outwrites the link. */
function percentDone(progress: MigrationProgress): number {
  if (progress.totalBytes === 0) return 0;
  const left = Math.min(progress.remainingBytes, progress.totalBytes);
  return 100 * (1 - left / progress.totalBytes);
}

export function describeProgress(progress: MigrationProgress): string {
  const { etaMs, reason } = progress;
  if (progress.isWaiting) return `waiting: ${reason}`;
  // Before anything arrived there are no figures.
  if (progress.goodputBytesPerSec === 0) return `${progress.phase}: ${reason}`;
  const eta = etaMs === null ? 'ETA none' : `ETA ${seconds(etaMs.low)}-${seconds(etaMs.high)} s`;
  const facts = [
    `${progress.phase} round ${progress.round}`,
    `${formatRate(progress.goodputBytesPerSec)}`,
    `dirty ${formatRate(progress.dirtyBytesPerSec)}`,
    `left ${formatBytes(progress.remainingBytes)}`,
    eta,
  ];
  return reason === '' ? facts.join(', ') : `${facts.join(', ')}: ${reason}`;
}

function seconds(ms: number): string {
  return (ms / 1000).toFixed(1);
}

export function describeCheck(check: MoveCheck): string {
  const { guest, from, to, memoryReason, disks, dirtyBytesPerSec } = check;
  const writes =
    dirtyBytesPerSec === null ? '' : `; the guest writes ${formatRate(dirtyBytesPerSec)}`;
  return [
    `${guest} can move ${from} -> ${to}${check.wouldWait ? ', after other moves have ended' : ''}`,
    `memory  ${memoryReason === null ? 'direct' : `within QEMU's stream: ${memoryReason}`}`,
    ...disks.map(({ name, usedBytes }) => `disk    ${name}, ${formatBytes(usedBytes)}`),
    `size    ${formatBytes(check.totalBytes)} before zeros and encoding${writes}`,
    `time    ${describeTime(check)}`,
    ...(disks.length === 0 ? [] : [`not checked: the VM's devices on ${to}`]),
  ].join('\n');
}

function describeTime({ bytesPerSec, totalMs }: MoveCheck): string {
  if (bytesPerSec === null)
    return 'unknown: no move measured this link yet; name its rate with --max-bandwidth';
  const rate = formatRate(bytesPerSec);
  if (totalMs !== null) return `about ${(totalMs / 1000).toFixed(1)} s at ${rate}`;
  return `rounds at ${rate} may never catch up; see --throttle and --max-downtime-ceiling`;
}
