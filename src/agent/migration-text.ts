/** The words for a migration's state, which the command line and the web UI share. */
import type { MigrationProgress } from '../api.ts';

export const PHASE_LABELS: Readonly<Record<MigrationProgress['phase'], string>> = {
  preflight: 'preparing',
  precopy: 'precopy',
  stopAndCopy: 'final copy',
  committing: 'switchover',
  postcopy: 'postcopy',
  verifying: 'verifying',
  completed: 'done',
  failed: 'failed',
  cancelled: 'cancelled',
  outcomeUnknown: 'outcome unknown',
};

export function describeStep({ isWaiting, hold, phase }: MigrationProgress): string {
  if (isWaiting) return 'waiting';
  return hold?.isHolding ? 'holding' : PHASE_LABELS[phase];
}

export function describeHeldMigration({ hold, reason }: MigrationProgress): string {
  if (hold === null) return reason;
  const { downtimeMs, cutoverAt, problem } = hold;
  return [
    reason,
    ...(downtimeMs === null ? [] : [`predicted downtime ${downtimeMs} ms`]),
    ...(cutoverAt === null ? [] : [`cutover at ${new Date(cutoverAt).toISOString()}`]),
    ...(problem === null ? [] : [problem.message]),
  ].join('; ');
}
