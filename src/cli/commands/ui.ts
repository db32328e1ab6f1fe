/** `dwcp ui`: prints a single-use login link to the agent's web UI. */
import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

export function addUiCommand(program: Command): void {
  const command = addCommand(
    program,
    'ui',
    'print a login link to the web UI, valid once and for one minute',
    'dwcp ui',
  );
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const { url } = await withAgent(options, (client) => client.call('openPage', {}));
    printResult(options, { url }, url);
  });
}
