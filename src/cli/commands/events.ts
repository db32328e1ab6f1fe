import type { Command } from 'commander';
import { addConnectionOptions } from '../agent-connection.ts';
import type { EventsOptions } from '../events.ts';
import { addCommand } from '../output.ts';

export function addEventsCommand(program: Command): void {
  const command = addCommand(
    program,
    'events [vm]',
    'show what happened in the cluster or to one VM: when, by whom, and why',
    'dwcp events web',
  )
    .option('-n, --last <count>', 'how many of the latest events to show, or "all"', '50')
    .option('-f, --follow', 'keep showing new events, also across restarts of the agent');
  addConnectionOptions(command).action(async (vm: string | undefined, options: EventsOptions) => {
    const { showEvents } = await import('../events.ts');
    await showEvents(vm, options);
  });
}
