/**
 * Appends each migration's error message and hint below the status table, which has room only for
 * the error code.
 */
import type { MigrationStatus } from '../api.ts';

export function withMigrationErrors(table: string, migrations: readonly MigrationStatus[]): string {
  const errorLines = migrations.flatMap(({ guest, migrationId, error }) => {
    if (error === null) return [];
    const hint = error.hint === null ? [] : [`  ${error.hint}`];
    return [`${guest} (${migrationId}) ${error.code}: ${error.message}`, ...hint];
  });
  return errorLines.length === 0 ? table : [table, '', ...errorLines].join('\n');
}
