/** The commands for the day after a failure. `src/cli/recovery/` implements them. */
import type { Command } from 'commander';
import { CONFIG_DEFAULT_HELP } from '../../agent/config-file.ts';
import { DwcpError } from '../../util/errors.ts';
import { addConnectionOptions, type ConnectionOptions } from '../agent-connection.ts';
import { addCommand } from '../output.ts';

interface RecoveryCommandOptions extends ConnectionOptions {
  readonly hostIsFenced?: true;
  readonly dryRun?: true;
}

export function addRecoverCommand(group: Command): void {
  const command = addCommand(
    group,
    'recover',
    'go on without a quorum that is permanently lost',
    'dwcp group recover --host-is-fenced',
  )
    .option(
      '--host-is-fenced',
      'confirm that every unreachable host is powered off; if they return together and reach no survivor, VMs run twice',
    )
    .option('--dry-run', 'only show what would happen, and what may be lost');
  addConnectionOptions(command).action(async (options: RecoveryCommandOptions) => {
    if (!options.hostIsFenced && !options.dryRun) {
      throw confirmationRequiredError(
        'recovering needs --host-is-fenced, which confirms that every unreachable host is powered off',
        'See which hosts those are, and what may be lost: dwcp group recover --dry-run',
      );
    }
    await (await import('../recovery/recover.ts')).recoverCluster(options, options.dryRun === true);
  });
}

export function addHostRecoveryCommands(host: Command): void {
  const claim = addCommand(
    host,
    'claim <host>',
    'take over and restart the VMs of a host that is powered off, except stopped ones',
    'dwcp host claim host-b --host-is-fenced',
  ).option('--host-is-fenced', '(required) confirm that the host is powered off');
  addConnectionOptions(claim).action(async (deadHost: string, options: RecoveryCommandOptions) => {
    if (!options.hostIsFenced) {
      throw confirmationRequiredError(
        `claiming the VMs of ${deadHost} needs --host-is-fenced, which confirms that it is powered off`,
        'Power it off first, then add the option. Two running copies would corrupt a VM.',
      );
    }
    await (await import('../recovery/claim-host.ts')).claimVmsOfHost(deadHost, options);
  });
  addCommand(
    host,
    'rejoin',
    'take this host back into its cluster, after a reinstallation or a recovery without it',
    'dwcp host rejoin',
  )
    .option('--config <file>', `the agent's configuration file (${CONFIG_DEFAULT_HELP})`)
    .action(async (options: ConnectionOptions) => {
      await (await import('../recovery/rejoin.ts')).rejoin(options);
    });
  addCommand(
    host,
    'confirm-data',
    "accept this host's data directory after you moved it with its agent stopped",
    'dwcp host confirm-data --is-current',
  )
    .option('--is-current', '(required) confirm that no agent has run on the original since')
    .option('--config <file>', `the agent's configuration file (${CONFIG_DEFAULT_HELP})`)
    .action(async (options: ConnectionOptions & { readonly isCurrent?: true }) => {
      if (!options.isCurrent) {
        throw confirmationRequiredError(
          'accepting a data directory needs --is-current, which confirms that it lacks nothing',
          'With an older copy, a VM could run twice. For that, run instead: dwcp host rejoin',
        );
      }
      await (await import('../recovery/confirm-data.ts')).confirmDataDirectory(options);
    });
}

export function addBackupCommands(program: Command): void {
  const backup = addCommand(
    program,
    'backup <file>',
    "save the VMs' definitions, rules and disk locations, the settings, and what programs have stored through the library, but no disks",
    'dwcp backup /var/backups/dwcp.json',
  );
  addConnectionOptions(backup).action(async (file: string, options: ConnectionOptions) => {
    await (await import('../recovery/backup.ts')).backUp(file, options);
  });
  const restore = addCommand(
    program,
    'restore <file>',
    'add the VMs, settings and documents of a backup that the cluster lacks; starts no VM',
    'dwcp restore /var/backups/dwcp.json',
  );
  addConnectionOptions(restore).action(async (file: string, options: ConnectionOptions) => {
    await (await import('../recovery/backup.ts')).restoreBackup(file, options);
  });
}

export function addConfirmCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'confirm [vms...]',
    'allow restored or recovered VMs to start',
    'dwcp vm confirm vm1 --is-off',
  )
    .option(
      '--is-off',
      '(required) confirm that they run nowhere, and that their disks are current',
    )
    .option('--all', 'every VM that waits for this');
  addConnectionOptions(command).action(
    async (vms: string[], options: ConnectionOptions & { isOff?: true; all?: true }) => {
      if (!options.isOff || (options.all === true) === vms.length > 0) {
        throw confirmationRequiredError(
          'confirming needs --is-off, and either the names of VMs or --all',
          'Make sure that the VMs run nowhere, not even outside this cluster, then: dwcp vm confirm --all --is-off',
        );
      }
      await (await import('../recovery/backup.ts')).confirmRecoveredVms(
        options.all ? null : vms,
        options,
      );
    },
  );
}

function confirmationRequiredError(what: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', what, { hint });
}
