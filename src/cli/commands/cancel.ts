import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

export function addCancelCommand(program: Command): void {
  const command = addCommand(
    program,
    'cancel <id>',
    'cancel a migration that is not committed yet; the VM stays on its source',
    'dwcp cancel 7f3a',
  );
  addConnectionOptions(command).action(async (id: string, options: ConnectionOptions) => {
    await withAgent(options, (client) => client.cancel(id));
    printResult(options, { migrationId: id, cancelled: true }, `migration ${id} is cancelled`);
  });
}
