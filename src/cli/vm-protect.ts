/** `dwcp vm protect` and `unprotect`. */
import { setTimeout as delay } from 'node:timers/promises';
import type { Command } from 'commander';
import type { AdminClient } from '../agent/admin-client.ts';
import type { ClusterVm } from '../agent/inventory.ts';
import type { Problem } from '../api.ts';
import type { Setting } from '../ports/settings.ts';
import { DwcpError } from '../util/errors.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from './agent-connection.ts';
import { addCommand, printResult } from './output.ts';
import { weakWatchdogWarnings } from './watchdog-warning.ts';

interface ProtectOptions extends ConnectionOptions {
  readonly all?: true;
}

type Result =
  | { readonly vm: string; readonly result: 'failed'; readonly error: Problem }
  | ({
      readonly vm: string;
      /** `pending` means that protection is asked for, but `survival.obstacle` is in the way. */
      readonly result: 'protected' | 'pending' | 'unprotected';
      /** Absent if there are none. */
      readonly warnings?: readonly string[];
    } & Partial<Pick<ClusterVm, 'host' | 'survival'>>);

/** A host may have to start its guard first. */
const COVERAGE_TIMEOUT_MS = 10_000;
const POLL_INTERVAL_MS = 250;

export function addProtectCommands(parent: Command): void {
  const add = (verb: string, description: string, all: string, isWanted: boolean): void => {
    const command = addCommand(parent, `${verb} [vms...]`, description, `dwcp vm ${verb} --all`);
    addConnectionOptions(command.option('--all', all)).action(
      async (names: string[], options: ProtectOptions) => {
        if (names.length > 0 === (options.all === true))
          throw new DwcpError('ERR_DWCP_USAGE', `name the VMs to ${verb}, or give --all`, {
            hint: 'See their names with: dwcp vm list --all',
          });
        const { results, notes } = await withAgent(options, async (client) => ({
          results: await apply(client, names, isWanted),
          notes: options.all ? await describeNewVms(client, isWanted) : [],
        }));
        const lines = [
          ...results.map(describeResult),
          ...results.flatMap(describeWarnings),
          ...weakWatchdogWarnings(
            results.flatMap((each) => (each.result === 'protected' ? each : [])),
          ),
        ];
        const text = lines.join('\n') || `there is no VM to ${verb}`;
        printResult(options, results, [text, ...notes].join('\n'));
        if (results.some(({ result }) => result === 'failed' || result === 'pending'))
          process.exitCode = 1;
      },
    );
  };
  add(
    'protect',
    'make VMs fail over without fencing; they pause while their host has no quorum',
    'protect every VM that can be, and list the others',
    true,
  );
  add('unprotect', 'end the protection of VMs', 'for every protected VM', false);
}

/** Without `names`, it applies to all VMs. */
async function apply(
  client: AdminClient,
  names: readonly string[],
  isWanted: boolean,
): Promise<readonly Result[]> {
  const vms = names.length > 0 ? names : await allVms(client, isWanted);
  const errorByVm = new Map<string, Problem>();
  const warningsByVm = new Map<string, readonly string[]>();
  for (const vm of vms) {
    try {
      warningsByVm.set(vm, await client.setProtection(vm, isWanted));
    } catch (error) {
      // Every other VM would wait for the same failure.
      if (!(error instanceof DwcpError) || error.code === 'ERR_DWCP_NO_QUORUM') throw error;
      errorByVm.set(vm, { code: error.code, message: error.message, hint: error.hint });
    }
  }
  const changed = new Set(vms.filter((vm) => !errorByVm.has(vm)));
  const listed = await awaitLeases(client, changed, isWanted);
  return vms.map((vm): Result => {
    const error = errorByVm.get(vm);
    if (error !== undefined) return { vm, result: 'failed', error };
    const { host = null, survival } = listed.get(vm) ?? {};
    const state = survival?.obstacle === null ? 'protected' : 'pending';
    const warnings = warningsByVm.get(vm) ?? [];
    return {
      vm,
      result: isWanted ? state : 'unprotected',
      host,
      ...(survival && { survival }),
      ...(warnings.length > 0 && { warnings }),
    };
  });
}

async function allVms(client: AdminClient, isWanted: boolean): Promise<readonly string[]> {
  const vms = await client.clusterVms();
  return vms
    .filter((each) => isWanted || each.survival?.isProtectionWanted)
    .map(({ name }) => name);
}

/** `--all` reaches only the VMs that exist. Says so, unless the setting treats later ones alike. */
async function describeNewVms(client: AdminClient, isWanted: boolean): Promise<readonly string[]> {
  const settings: readonly Setting[] = JSON.parse(
    (await client.call('listSettings', { key: '' })).json,
  );
  // An agent of 0.4.0 lacks the setting.
  const setting = settings.find(({ key }) => key === 'failover.protect');
  if (setting === undefined || setting.value === isWanted) return [];
  const state = isWanted ? 'are not protected' : 'are still protected';
  return [`new VMs ${state}. To change that: dwcp config set failover.protect ${isWanted}`];
}

/** Returns the VMs by name, once their hosts' leases have followed, or the time is up. */
async function awaitLeases(
  client: AdminClient,
  vms: ReadonlySet<string>,
  isWanted: boolean,
): Promise<ReadonlyMap<string, ClusterVm>> {
  const isAwaited = ({ name, survival }: ClusterVm): boolean => {
    if (!vms.has(name) || survival === undefined) return false;
    // The host's report, which names its watchdog, travels apart from the log.
    if (survival.by !== 'lease') return survival.isCoverageDue;
    return !isWanted || !survival.watchdog || survival.isCheckDue;
  };
  for (const endMs = performance.now() + COVERAGE_TIMEOUT_MS; ; await delay(POLL_INTERVAL_MS)) {
    const listed = await client.clusterVms();
    if (!listed.some(isAwaited) || performance.now() > endMs)
      return new Map(listed.map((each) => [each.name, each]));
  }
}

function describeResult(result: Result): string {
  const { vm } = result;
  if (result.result === 'failed')
    return [result.error.message, result.error.hint ?? []].flat().join('\n  ');
  const { obstacle, risk } = result.survival ?? {};
  if (result.result === 'unprotected') return `${vm} is no longer protected`;
  if (result.result === 'pending') return `${vm} is not protected yet: ${obstacle}`;
  if (result.host === null) return `${vm} is protected whenever it runs`;
  return `${vm} is protected on ${result.host}${risk ? `, but ${risk}` : ''}`;
}

function describeWarnings(result: Result): readonly string[] {
  const warnings = result.result === 'failed' ? [] : (result.warnings ?? []);
  return warnings.map((warning) => `warning: ${warning}`);
}
