/**
 * `dwcp vm`: the `list`, `release` and `claim` subcommands, and the registration of the
 * others.
 */

import { type Command, Option } from 'commander';
import type { ClaimReceipt, ClaimTerms, VmOwner } from '../../api.ts';
import { frozenCopyUndecidedError } from '../../protocols/migration/source/claimed-copy.ts';
import { DwcpError } from '../../util/errors.ts';
import { invalidValueError } from '../../util/input/invalid.ts';
import { isNodeId, NODE_ID_RULE } from '../../util/input/name.ts';
import { formatBytes } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeSlowDataPaths } from '../data-paths.ts';
import { withMigrationErrors } from '../migration-faults.ts';
import { addCommand, formatTable, printResult } from '../output.ts';
import { listUnmanagedDomains, unmanagedDomainLines } from '../unmanaged-domains.ts';
import { addAdoptCommand } from '../vm-adopt.ts';
import { addLeftoversCommand } from '../vm-leftovers.ts';
import { addLifecycleCommands, listClusterVms, listDefinedVms } from '../vm-lifecycle.ts';
import { addProtectCommands } from '../vm-protect.ts';
import { weakWatchdogWarnings } from '../watchdog-warning.ts';
import { addSetCommand } from './placement/vm-set.ts';
import { addConfirmCommand } from './recovery.ts';

interface ListOptions extends ConnectionOptions {
  readonly defined?: true;
  readonly all?: true;
  readonly unmanaged?: true;
}

export function addVmCommands(program: Command): void {
  const vm = program.command('vm').description('define, start, stop, adopt and list VMs');
  vm.addHelpText('after', '\nExample:\n  dwcp vm list');
  addListCommand(vm);
  addShowCommand(vm);
  addLifecycleCommands(vm);
  addAdoptCommand(vm);
  addProtectCommands(vm);
  addReleaseCommand(vm);
  addLeftoversCommand(vm);
  addClaimCommand(vm);
  addResolveCommand(vm);
  addConfirmCommand(vm);
  addSetCommand(vm);
}

function addListCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'list',
    "list the VMs on this host, and every host's unmanaged libvirt domains",
    'dwcp vm list',
  )
    .option('--defined', 'list all VM definitions of the cluster instead')
    .addOption(
      new Option(
        '--all',
        'list every VM of the cluster, also stopped ones and those of dead hosts',
      ).conflicts('defined'),
    )
    .addOption(
      new Option(
        '--unmanaged',
        "list only the unmanaged domains, which the other lists' JSON leaves out",
      ).conflicts(['defined', 'all']),
    );
  addConnectionOptions(command).action(async (options: ListOptions) => {
    if (options.all) return listClusterVms(options);
    if (options.defined) return listDefinedVms(options);
    if (options.unmanaged) return listUnmanagedDomains(options);
    const { status, migrations, unmanagedLines } = await withAgent(options, async (client) => ({
      status: await client.status(),
      migrations: await client.migrations(),
      unmanagedLines: await unmanagedDomainLines(client, options),
    }));
    const { guests, owners, vmProblems } = status;
    const ownerByVm = new Map(owners.map((owner) => [owner.vm, owner]));
    const ownerOf = (name: string): VmOwner | null => ownerByVm.get(name) ?? null;
    const survivalByVm = new Map(status.survival.map((each) => [each.vm, each]));
    const undecidedMigrations = migrations.filter(({ phase }) => phase === 'outcomeUnknown');
    const rows = guests.map((guest) => [
      guest.name,
      guest.isDomain ? 'libvirt' : guest.kind,
      guest.state,
      formatBytes(guest.memoryBytes),
      String(guest.pid),
      ownerOf(guest.name)?.owner ?? '-',
      String(ownerOf(guest.name)?.epoch ?? '-'),
      guest.migrationId ?? '-',
      guest.pageBytes ? formatBytes(guest.pageBytes) : '-',
      guest.consoles?.join(',') || '-',
      survivalByVm.get(guest.name)?.summary ?? '-',
    ]);
    const header = [
      'NAME',
      'KIND',
      'STATE',
      'MEMORY',
      'PID',
      'OWNER',
      'EPOCH',
      'MIGRATION',
      'PAGES',
      'CONSOLE',
      'FAILOVER',
    ];
    const document = guests.map((guest) => ({
      ...guest,
      owner: ownerOf(guest.name),
      survival: survivalByVm.get(guest.name) ?? null,
      error:
        undecidedMigrations.find(({ migrationId }) => migrationId === guest.migrationId)?.error ??
        null,
    }));
    const problemLines = vmProblems
      .filter(({ vm }) => guests.some(({ name }) => name === vm))
      .map(({ text }) => text);
    const notes = [
      ...problemLines,
      ...describeSlowDataPaths(guests),
      ...weakWatchdogWarnings(
        document.map(({ owner, survival }) => ({ host: owner?.owner, survival })),
      ),
    ];
    if (guests.length === 0) notes.push('no VM is on this host; for all hosts: dwcp vm list --all');
    const table = [formatTable(header, rows), ...notes, ...unmanagedLines].join('\n');
    printResult(options, document, withMigrationErrors(table, undecidedMigrations));
  });
}

function addShowCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'show <vm>',
    "show a VM's state, host, disks, networks and last events, on any host",
    'dwcp vm show web',
  );
  addConnectionOptions(command).action(async (name: string, options: ConnectionOptions) => {
    const { showVm } = await import('../vm-show.ts');
    await showVm(name, options);
  });
}

function addReleaseCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'release <vm>',
    'stop managing a QEMU or a libvirt domain, and leave it running',
    'dwcp vm release vm1',
  );
  addConnectionOptions(command).action(async (name: string, options: ConnectionOptions) => {
    const pid = await withAgent(options, async (client) => {
      const guest = (await client.guests()).find((each) => each.name === name);
      await client.releaseGuest(name);
      return guest?.pid ?? null;
    });
    const outcomeText = pid === null ? 'is shut off' : `keeps running as process ${pid}`;
    const text = `${name} ${outcomeText}, and dwcp no longer manages it`;
    printResult(options, { guest: name, released: true, pid }, text);
  });
}

function addClaimCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'claim <vm>',
    'make this host the owner of a VM whose host is powered off',
    'dwcp vm claim vm1 --host-is-fenced',
  )
    .option(
      '--host-is-fenced',
      '(required) confirm that the VM cannot run on its old host any more',
    )
    .option(
      '--from <host>',
      'the powered-off host; refuse the claim if another host owns the VM by now',
    )
    .option(
      '--discard-copy',
      'destroy a copy that is frozen for switchover here, instead of resuming it',
    )
    .option(
      '--resume-copy',
      'confirm that the VM never ran on the other host, and resume the frozen copy',
    );
  addConnectionOptions(command).action(
    async (
      name: string,
      options: ConnectionOptions & ClaimTerms & { readonly hostIsFenced?: true },
    ) => {
      if (!options.hostIsFenced) {
        throw new DwcpError(
          'ERR_DWCP_USAGE',
          `claiming ${name} needs --host-is-fenced: a claim takes the VM over from its current host, and the option confirms that that host is powered off`,
          {
            hint: "Power off the VM's current host first, then add the option. Two running copies would corrupt the VM.",
          },
        );
      }
      if (options.from !== undefined && !isNodeId(options.from))
        throw invalidValueError('--from', options.from, NODE_ID_RULE);
      const receipt = await withAgent(options, (client) => client.claim(name, options));
      const text = `${name} is now owned by this host; ${describeFrozenCopyOutcome(receipt)}`;
      printResult(options, { claimed: true, ...receipt }, text);
    },
  );
}

function addResolveCommand(vm: Command): void {
  const command = addCommand(
    vm,
    'resolve <vm>',
    'decide about a VM that arrived different',
    'dwcp vm resolve vm1 --discard-copy',
  )
    .option('--resume', 'on its destination: accept the difference, and let the VM run')
    .option('--discard-copy', 'on its source: destroy the frozen copy that was kept for rescue');
  addConnectionOptions(command).action(
    async (name: string, options: ConnectionOptions & { resume?: true; discardCopy?: true }) => {
      const { resume = false, discardCopy = false } = options;
      if (resume === discardCopy) {
        throw new DwcpError('ERR_DWCP_USAGE', 'give either --resume or --discard-copy', {
          hint: 'See which decision is open, and on which host, with: dwcp status --check',
        });
      }
      const method = resume ? 'resumeDifferentVm' : 'discardKeptCopy';
      await withAgent(options, (client) => client.call(method, { vm: name }));
      const text = resume ? `${name} runs again` : `the frozen copy of ${name} was destroyed`;
      printResult(options, { guest: name, resumed: resume, discardedCopy: discardCopy }, text);
    },
  );
}

function describeFrozenCopyOutcome({ guest, resumed, isCopyUndecided }: ClaimReceipt): string {
  if (resumed) return 'its frozen copy was resumed';
  if (!isCopyUndecided) return 'it does not run here, so start it again';
  const { message, hint } = frozenCopyUndecidedError(guest);
  return `${message}\n${hint}`;
}
