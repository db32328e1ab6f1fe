/** `dwcp ui`: a link to the agent's page, for one browser. */
import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

export function addUiCommand(program: Command): void {
  const command = addCommand(
    program,
    'ui',
    'print a login link to the web UI, valid once and for one minute',
    'dwcp ui --config agent.yaml',
  );
  addConnectionOptions(command).action(async (options: ConnectionOptions) => {
    const url = await withAgent(options, (client) => client.openPage());
    printResult(options, { url }, url);
  });
}
