import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { followPlan } from '../follow-plan.ts';
import { addCommand } from '../output.ts';
import { printReceipt, withProgress } from './migrate.ts';

export function addCutoverCommand(program: Command): void {
  const command = addCommand(
    program,
    'cutover <id>',
    'switch over a migration or an evacuation that was started with --hold',
    'dwcp cutover 7f3a',
  );
  addConnectionOptions(command).action((id: string, options: ConnectionOptions) =>
    withAgent(options, async (client) => {
      const isPlan = (await client.plans()).some((plan) => plan.id === id);
      if (isPlan) return followPlan(client, options, await client.cutoverPlan(id));
      printReceipt(
        await withProgress(options, (showProgress) => client.cutover(id, showProgress)),
        options,
      );
    }),
  );
}
