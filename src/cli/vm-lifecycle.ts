/**
 * `dwcp vm define`, `undefine`, `start`, `stop` and `resume`: manage VM definitions, which any host of the
 * cluster can start by name.
 */
import { type Command, Option } from 'commander';
import type { StopOptions, VmSpec } from '../ports/vms.ts';
import { lostWriteError } from '../protocols/vms/problems.ts';
import { DwcpError } from '../util/errors.ts';
import { shell } from '../util/shell.ts';
import { formatBytes, parseBytes } from '../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from './agent-connection.ts';
import { addCommand, formatTable, printResult } from './output.ts';
import { unmanagedDomainLines } from './unmanaged-domains.ts';
import { deletedVmLeftoverLines } from './vm-leftovers.ts';
import { weakWatchdogWarnings } from './watchdog-warning.ts';

interface DefineOptions extends ConnectionOptions {
  readonly sharedDisk?: readonly string[];
  readonly localDisk?: readonly string[];
  readonly disksAreCurrent?: true;
  readonly autostart?: true;
  readonly memoryGuest?: string;
  readonly dirtyRate?: string;
}

export function addLifecycleCommands(vm: Command): void {
  addDefineCommand(vm);
  addUndefineCommand(vm);
  addStartCommand(vm);
  addStopCommand(vm);
  addResumeCommand(vm);
}

export async function listDefinedVms(options: ConnectionOptions): Promise<void> {
  const defined = await withAgent(options, (client) => client.definedVms());
  const row = ({ vm, spec, memoryBytes, owner }: (typeof defined)[number]): readonly string[] => {
    return [vm, spec.kind, formatBytes(memoryBytes), owner ?? '-'];
  };
  printResult(options, defined, formatTable(['NAME', 'KIND', 'MEMORY', 'OWNER'], defined.map(row)));
}

export async function listClusterVms(options: ConnectionOptions): Promise<void> {
  const [vms, unmanagedLines, leftoverLines] = await withAgent(options, (client) =>
    Promise.all([
      client.clusterVms(),
      unmanagedDomainLines(client, options),
      deletedVmLeftoverLines(client, options),
    ]),
  );
  const rows = vms.map((vm) => [
    vm.name,
    vm.isUnconfirmed ? `${vm.state}, unconfirmed` : vm.state,
    vm.movingTo === null ? (vm.host ?? vm.lastHost ?? '-') : `${vm.host} -> ${vm.movingTo}`,
    vm.kind ?? '-',
    vm.memoryBytes === null ? '-' : formatBytes(vm.memoryBytes),
    vm.autostart ? 'yes' : '-',
    vm.survival?.summary ?? '-',
  ]);
  const table = formatTable(
    ['NAME', 'STATE', 'HOST', 'KIND', 'MEMORY', 'AUTOSTART', 'FAILOVER'],
    rows,
  );
  const problemLines = vms.flatMap(({ problems = [] }) => problems.map(({ text }) => text));
  printResult(
    options,
    vms,
    [
      table,
      ...problemLines,
      ...weakWatchdogWarnings(vms),
      ...unmanagedLines,
      ...leftoverLines,
    ].join('\n'),
  );
}

function addDefineCommand(parent: Command): void {
  const memoryGuest = new Option(
    '--memory-guest <size>',
    'define a built-in test VM of this size instead of a QEMU',
  );
  const command = addCommand(
    parent,
    'define <vm> [qemu-arguments...]',
    "store a VM's QEMU arguments in the cluster, so that it can be started by name",
    'dwcp vm define vm1 --shared-disk /san/vm1 -- -m 2G -display none -drive file=/san/vm1,format=raw',
  )
    .option(
      '--shared-disk <path...>',
      'a writable disk on storage that every host sees, unless it is below storage.shared',
    )
    .option(
      '--local-disk <path...>',
      'a writable disk on this host; the VM starts only where the disk is',
    )
    .option(
      '--disks-are-current',
      'boot from these disks even if the cluster knows of newer copies',
    )
    .option(
      '--autostart',
      'start the VM again after a crash or its host\'s reboot, until "vm stop"',
    )
    .addOption(memoryGuest.conflicts(['sharedDisk', 'localDisk', 'disksAreCurrent']))
    .option('--dirty-rate <rate>', 'rate at which the test VM writes memory');
  addConnectionOptions(command).action(
    async (vm: string, args: string[], options: DefineOptions) => {
      const { inlineConfigFiles } = await import('../hypervisors/qemu/config-files.ts');
      const { specWithoutSecrets } = await import('../actors/definitions/secrets.ts');
      const spec = vmSpecOf(await inlineConfigFiles(args, ''), options);
      await withAgent(options, (client) => client.defineVm(vm, spec, options.autostart));
      printResult(
        options,
        { vm, spec: specWithoutSecrets(spec), ...(options.autostart && { autostart: true }) },
        `${vm} is defined; start it with: ${shell`dwcp vm start ${vm}`}`,
      );
    },
  );
}

function vmSpecOf(args: readonly string[], options: DefineOptions): VmSpec {
  const { sharedDisk = [], localDisk = [], memoryGuest, dirtyRate } = options;
  if (args.length > 0 && memoryGuest === undefined && dirtyRate === undefined) {
    const spec = { kind: 'qemu', args, sharedDisks: sharedDisk, localDisks: localDisk } as const;
    return options.disksAreCurrent ? { ...spec, disksAreCurrent: true } : spec;
  }
  if (args.length === 0 && memoryGuest !== undefined) {
    const dirtyBytesPerSec = parseBytes(dirtyRate ?? '0');
    return { kind: 'memory', memoryBytes: parseBytes(memoryGuest), dirtyBytesPerSec };
  }
  throw new DwcpError(
    'ERR_DWCP_USAGE',
    'a VM definition needs either QEMU arguments or --memory-guest, but not both',
    {
      hint: 'Put the QEMU arguments after "--", or use --memory-guest SIZE. --dirty-rate needs --memory-guest.',
    },
  );
}

function addUndefineCommand(parent: Command): void {
  const description = 'remove the definition of a VM; a running VM keeps running';
  const command = addCommand(parent, 'undefine <vm>', description, 'dwcp vm undefine vm1');
  addConnectionOptions(command).action(async (vm: string, options: ConnectionOptions) => {
    const leftoverLines = await withAgent(options, async (client) => {
      await client.defineVm(vm, null);
      return deletedVmLeftoverLines(client, options, vm);
    });
    const text = [`${vm} is not defined any more`, ...leftoverLines].join('\n');
    printResult(options, { vm, spec: null }, text);
  });
}

function addStartCommand(parent: Command): void {
  const description = 'start a defined VM on the most suitable host';
  const command = addCommand(parent, 'start <vm>', description, 'dwcp vm start vm1');
  command.option('--on <host>', 'start it on this host, if its placement rules allow');
  command.option(
    '--state-is-lost',
    'boot it even if its TPM state, UEFI variables or saved memory are missing',
  );
  addConnectionOptions(command).action(
    async (
      vm: string,
      options: ConnectionOptions & { readonly on?: string; readonly stateIsLost?: true },
    ) => {
      const host = await withAgent(options, (client) =>
        client.startVm(vm, options.on, options.stateIsLost),
      );
      printResult(options, { vm, host }, `${vm} runs on ${host}`);
    },
  );
}

function addStopCommand(parent: Command): void {
  const description = 'shut a VM down with its power button, wherever it runs';
  const command = addCommand(parent, 'stop <vm>', description, 'dwcp vm stop vm1');
  command.option('--force', 'kill its process instead');
  const alreadyOff = new Option(
    '--already-off',
    'confirm that a VM its agent lost track of is not running; only clears its owner',
  );
  command.addOption(alreadyOff.conflicts('force'));
  addConnectionOptions(command).action(
    async (vm: string, options: ConnectionOptions & StopOptions) => {
      const { host, hasLostWrite } = await withAgent(options, async (client) => {
        const problems = options.force ? (await client.status()).vmProblems : [];
        return {
          hasLostWrite: problems.some((each) => each.vm === vm && each.cause === 'ioError'),
          host: await client.stopVm(vm, options.force, options.alreadyOff),
        };
      });
      const stopped = `${vm} has stopped on ${host}`;
      if (!hasLostWrite) return printResult(options, { vm, host }, stopped);
      const { message, hint } = lostWriteError(vm);
      printResult(options, { vm, host, hasLostWrite }, `${stopped}\nwarning: ${message}. ${hint}`);
    },
  );
}

function addResumeCommand(parent: Command): void {
  const description = 'let a paused or sleeping VM continue, wherever it runs';
  const command = addCommand(parent, 'resume <vm>', description, 'dwcp vm resume vm1');
  addConnectionOptions(command).action(async (vm: string, options: ConnectionOptions) => {
    const { host } = await withAgent(options, (client) => client.call('resumeVm', { vm }));
    printResult(options, { vm, host }, `${vm} runs on ${host}`);
  });
}
