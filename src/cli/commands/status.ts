import type { Command } from 'commander';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { addCommand, printResult } from '../output.ts';

export function addStatusCommand(program: Command): void {
  const command = addCommand(
    program,
    'status',
    'show whether the cluster is healthy, and its hosts, VMs, failover and migrations',
    'dwcp status',
  ).option('--check', 'print only what is wrong, and exit with 1 if anything is broken');
  addConnectionOptions(command).action((options: ConnectionOptions & { check?: true }) =>
    options.check ? printHealthCheck(options) : printStatus(options),
  );
}

async function printStatus(options: ConnectionOptions): Promise<void> {
  if (options.json)
    return printResult(options, await withAgent(options, (client) => client.status()), '');
  const { describeStatus } = await import('../status-display.ts');
  // In an outage, the rest of the status matters more than a list of VMs that cannot be made.
  const [status, members, vms] = await withAgent(options, (client) =>
    Promise.all([client.status(), client.groupMembers(), client.clusterVms().catch(() => null)]),
  );
  printResult(options, status, describeStatus(status, members, vms));
}

async function printHealthCheck(options: ConnectionOptions): Promise<void> {
  const { describeHealth } = await import('../status-display.ts');
  const { health } = await withAgent(options, (client) => client.status());
  const ok = health.problems.length === 0;
  const lines = [...(ok ? ['ok: the cluster is healthy'] : []), ...describeHealth(health)];
  printResult(options, { ok, ...health }, lines.join('\n'));
  if (!ok) process.exitCode = 1;
}
