/** Describes a held migration in one line, for the command line and the web UI. */
import type { MigrationProgress } from '../api.ts';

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
