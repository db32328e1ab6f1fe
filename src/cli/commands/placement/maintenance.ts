/** `dwcp host drain`, `restore` and `prepare-shutdown`: taking a host out of service, and back. */

import type { Command } from 'commander';
import { addConnectionOptions } from '../../agent-connection.ts';
import type { HostDrainOptions, HostRestoreOptions } from '../../host-maintenance.ts';
import type { PrepareShutdownOptions } from '../../host-shutdown.ts';
import { addCommand } from '../../output.ts';
import { addPlanGoalCommand } from './goals.ts';

export function addMaintenanceCommands(parent: Command): void {
  const drain = addPlanGoalCommand(
    parent,
    'drain <host>',
    'close a host for maintenance and evacuate it; it gets no VM until "host restore"',
    'dwcp host drain host-b',
  ).option(
    '--wait <time>',
    "how long to wait for a VM's backup or other job, such as 2h; 0 does not wait",
    '1min',
  );
  drain.option(
    '--stopped',
    'also migrate the stopped VMs that have local disks; the restore brings them back',
  );
  drain.action(async (host: string, options: HostDrainOptions) => {
    const { drainHost } = await import('../../host-maintenance.ts');
    await drainHost(host, options);
  });
  const restore = addPlanGoalCommand(
    parent,
    'restore <host>',
    "open a drained host, and migrate its VMs back with the drain's options",
    'dwcp host restore host-b',
  )
    .option(
      '--wait <time>',
      'how long to wait for the host to boot, or for a job of a VM; 0 does not wait',
      '5min',
    )
    .option('--no-return', 'only open the host, and leave the VMs where they are')
    .option('--end-witness', 'make a witness an ordinary host; otherwise it stays closed');
  restore.action(async (host: string, options: HostRestoreOptions) => {
    const { restoreHost } = await import('../../host-maintenance.ts');
    await restoreHost(host, options);
  });
  const prepare = addCommand(
    parent,
    'prepare-shutdown',
    "announce this host's shutdown, and shut down or migrate its VMs; systemd runs it for you",
    'dwcp host prepare-shutdown --power-off',
  )
    .option('--power-off', 'the host will stay off, so failover need not wait for its return')
    .option('--from-systemd', 'act only if systemd is shutting the host down');
  addConnectionOptions(prepare).action(async (options: PrepareShutdownOptions) => {
    const { prepareShutdown } = await import('../../host-shutdown.ts');
    await prepareShutdown(options);
  });
}
