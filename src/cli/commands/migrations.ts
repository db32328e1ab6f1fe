import type { Command } from 'commander';
import { describeStep } from '../../agent/migration-text.ts';
import { formatBytes, formatRate } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeHeldMigrations } from '../migration-display.ts';
import { withMigrationErrors } from '../migration-faults.ts';
import { addCommand, formatTable, printResult } from '../output.ts';

export function addMigrationsCommand(program: Command): void {
  const command = addCommand(
    program,
    'migrations',
    'list the queued, running and finished migrations of this host',
    'dwcp migrations',
  );
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const migrations = await withAgent(options, (client) => client.migrations());
    const rows = migrations.map((each) => [
      each.migrationId,
      each.guest,
      `${each.from} -> ${each.to}`,
      describeStep(each),
      String(each.round),
      formatBytes(each.remainingBytes),
      each.maxBandwidth === 0 ? '-' : formatRate(each.maxBandwidth),
      each.error === null ? '-' : each.error.code,
    ]);
    const header = ['ID', 'VM', 'HOSTS', 'STEP', 'ROUND', 'REMAINING', 'LIMIT', 'ERROR'];
    const table = [formatTable(header, rows), ...describeHeldMigrations(migrations)].join('\n');
    printResult(options, migrations, withMigrationErrors(table, migrations));
  });
}
