/** `dwcp vm adopt`: takes over a running QEMU, or domains of libvirt. */
import { resolve } from 'node:path';
import { type Command, Option } from 'commander';
import type { AdminClient } from '../agent/admin-client.ts';
import type { DefinedDomain } from '../ports/domains.ts';
import { DwcpError } from '../util/errors.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from './agent-connection.ts';
import { addCommand, printLine, printResult } from './output.ts';

interface AdoptOptions extends ConnectionOptions {
  readonly qmp?: string;
  readonly libvirt?: true;
  readonly all?: true;
  readonly sharedDisk?: readonly string[];
  readonly autostart?: boolean;
  readonly disksAreCurrent?: true;
}

type AdoptionResult =
  | ({ readonly result: 'adopted'; readonly warnings: readonly string[] } & DefinedDomain)
  /** It was managed already. */
  | ({ readonly result: 'skipped' } & DefinedDomain)
  | { readonly result: 'failed'; readonly vm: string; readonly error: DwcpError };

export function addAdoptCommand(vm: Command): void {
  const libvirtOnlyOption = (flags: string, description: string): Option =>
    new Option(flags, description).conflicts('qmp');
  const command = addCommand(
    vm,
    'adopt [vm]',
    'start managing a libvirt domain, or a QEMU that is already running on this host',
    'dwcp vm adopt --libvirt --all',
  )
    .option('--qmp <path>', "the QEMU's QMP Unix socket; no other client may be connected")
    .addOption(
      libvirtOnlyOption('--libvirt', "adopt the domain of that name in this host's libvirt"),
    )
    .addOption(
      libvirtOnlyOption('--all', 'adopt all domains that are not managed yet, running or not'),
    )
    .option(
      '--shared-disk <path...>',
      'a writable disk that every host sees, besides those below storage.shared; for domains also a directory',
    )
    .addOption(libvirtOnlyOption('--autostart', 'start the domain again after its host reboots'))
    .addOption(
      libvirtOnlyOption(
        '--no-autostart',
        'do not; by default the setting of libvirt is taken over',
      ),
    )
    .addOption(
      libvirtOnlyOption(
        '--disks-are-current',
        "boot from this host's definition even if another host has one, or the cluster knows of newer disks",
      ).conflicts('all'),
    );
  addConnectionOptions(command).action(async (name: string | undefined, options: AdoptOptions) => {
    if (options.libvirt && (name === undefined) === (options.all === true)) {
      return adoptDomains(name, options);
    }
    if (options.qmp === undefined || name === undefined) throw adoptUsageError();
    const guest = { qmpPath: resolve(options.qmp), sharedDisks: options.sharedDisk ?? [] };
    const adopted = await withAgent(options, (client) => client.startGuest('qemu', name, guest));
    printResult(options, adopted, `${name} is now managed by dwcp, state ${adopted.state}`);
  });
}

async function adoptDomains(name: string | undefined, options: AdoptOptions): Promise<void> {
  const results: AdoptionResult[] = [];
  await withAgent(options, async (client) => {
    const managed = name === undefined ? await managedDomains(client) : [];
    for (const vm of name === undefined
      ? (await client.call('listLocalDomains', {})).names
      : [name]) {
      const managedDomain = managed.find((domain) => domain.vm === vm);
      const result: AdoptionResult = managedDomain
        ? { result: 'skipped', ...managedDomain }
        : await adoptDomain(client, vm, options);
      results.push(result);
      if (!options.json) printLine(describeAdoption(result));
    }
  });
  if (options.json || results.length === 0) {
    const jsonResults = results.map((each) => {
      if (each.result !== 'failed') return each;
      const { code, message, hint } = each.error;
      return { ...each, error: { code, message, hint } };
    });
    printResult(
      options,
      name === undefined ? jsonResults : jsonResults[0],
      'libvirt has no domains here',
    );
  }
  if (results.some(({ result }) => result === 'failed')) process.exitCode = 1;
}

async function adoptDomain(
  client: AdminClient,
  vm: string,
  options: AdoptOptions,
): Promise<AdoptionResult> {
  const { sharedDisk: sharedDisks, autostart, disksAreCurrent } = options;
  let warnings: readonly string[];
  try {
    warnings = await client.adoptDomain({ name: vm, sharedDisks, autostart, disksAreCurrent });
  } catch (error) {
    if (!options.all || !(error instanceof DwcpError)) throw error;
    return { result: 'failed', vm, error };
  }
  const domain = (await definedDomainsOf(client)).find((each) => each.vm === vm);
  if (domain !== undefined) return { result: 'adopted', ...domain, warnings };
  throw new DwcpError('ERR_DWCP_GUEST_STATE', `"${vm}" was released right after its adoption`, {
    hint: 'Adopt it again.',
  });
}

/** Leaves out a VM whose name this host's libvirt has given to another domain. */
async function managedDomains(client: AdminClient): Promise<readonly DefinedDomain[]> {
  const { unmanaged } = await client.call('listLocalDomains', {});
  return (await definedDomainsOf(client)).filter(({ vm }) => !unmanaged.includes(vm));
}

async function definedDomainsOf(client: AdminClient): Promise<readonly DefinedDomain[]> {
  const defined = await client.definedVms();
  return defined.filter((each): each is DefinedDomain => each.spec.kind === 'libvirt');
}

function describeAdoption(adopted: AdoptionResult): string {
  const { vm } = adopted;
  if (adopted.result === 'failed') {
    return `${vm} was not adopted: ${adopted.error.message}. ${adopted.error.hint ?? ''}`;
  }
  if (adopted.result === 'skipped') return `${vm} is managed already`;
  const { owner, autostart, spec, warnings } = adopted;
  const state = `${owner === null ? 'shut off' : 'running'}${autostart ? ', with autostart' : ''}`;
  const localDisksWarning = `it cannot fail over until these are declared or proven shared: ${spec.localDisks.join(', ')}`;
  const allWarnings = spec.localDisks.length === 0 ? warnings : [localDisksWarning, ...warnings];
  return [`${vm} is now managed by dwcp (${state})`, ...allWarnings].join('\n  ');
}

function adoptUsageError(): DwcpError {
  return new DwcpError('ERR_DWCP_USAGE', 'say what to adopt: one VM by name, or all domains', {
    hint: 'Use "vm adopt --libvirt NAME", "vm adopt --libvirt --all" or "vm adopt NAME --qmp PATH".',
  });
}
