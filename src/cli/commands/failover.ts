/** `dwcp failover suspend` and `resume`. */
import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

export function addFailoverCommands(program: Command): void {
  const failover = program
    .command('failover')
    .description('suspend failover for the whole cluster, and resume it');
  failover.addHelpText('after', '\nExample:\n  dwcp failover suspend');
  const suspend = addCommand(
    failover,
    'suspend',
    'stop failovers and fencing, so that protected VMs run on without a quorum; use it before work on the network',
    'dwcp failover suspend',
  );
  addConnectionOptions(suspend).action((options: ConnectionOptions) => change(options, true));
  const resume = addCommand(
    failover,
    'resume',
    'protect the same VMs again, and allow fencing',
    'dwcp failover resume',
  );
  addConnectionOptions(resume).action((options: ConnectionOptions) => change(options, false));
}

async function change(options: ConnectionOptions, isSuspended: boolean): Promise<void> {
  const { describeArmedHosts, describeSuspension } = await import(
    '../../protocols/vms/protection/suspension.ts'
  );
  const { suspension } = await withAgent(options, async (client) => {
    await client.setFailoverSuspended(isSuspended);
    return client.status();
  });
  if (suspension === null)
    return printResult(options, { suspension }, 'failover is no longer suspended');
  const armed = describeArmedHosts(suspension);
  const lines = [describeSuspension(suspension), ...(armed === null ? [] : [`problem: ${armed}`])];
  printResult(options, { suspension }, lines.join('\n'));
  if (armed !== null) process.exitCode = 1;
}
