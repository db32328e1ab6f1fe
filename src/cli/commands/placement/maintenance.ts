/** `dwcp host drain`, `restore` and `prepare-shutdown`: taking a host out of service, and back. */

import type { Command } from 'commander';
import type { AdminClient } from '../../../agent/admin-client.ts';
import type { GroupMember } from '../../../api.ts';
import { DwcpError, type ErrorCode } from '../../../util/errors.ts';
import { addConnectionOptions, withAgent } from '../../agent-connection.ts';
import type { PrepareShutdownOptions } from '../../host-shutdown.ts';
import { addCommand, printResult } from '../../output.ts';
import { addPlanGoalCommand, type PlanGoalOptions, showAndRunPlan } from './goals.ts';

interface HostRestoreOptions extends PlanGoalOptions {
  readonly return: boolean;
  readonly endWitness?: true;
}

/** The host is off, embeds dwcp without an agent, or it or the asked agent runs 0.3.0. */
const CANNOT_ASK_CODES: readonly ErrorCode[] = [
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_UNSUPPORTED',
  'ERR_DWCP_USAGE',
  'ERR_DWCP_PROTOCOL',
];

export function addMaintenanceCommands(parent: Command): void {
  const drain = addPlanGoalCommand(
    parent,
    'drain <host>',
    'close a host for maintenance and evacuate it; it gets no VM until "host restore"',
    'dwcp host drain host-b',
  );
  drain.action((host: string, options: PlanGoalOptions) =>
    withAgent(options, async (client) => {
      if (!options.dryRun) await client.setDrained(host, true);
      // An empty host needs no plan, and may be off already.
      if (options.dryRun || (await fetchVmNamesOfHost(client, host)).length > 0) {
        await showAndRunPlan({ type: 'evacuate', subject: host }, options);
      }
      if (!options.dryRun) await requireNoVmsLeft(client, host);
      await requireNoUnmanagedDomains(client, host);
      if (options.dryRun) return;
      const text = `${host} is drained and has no VMs; afterwards run: dwcp host restore ${host}`;
      printResult(options, { host, isDrained: true }, text);
    }),
  );
  const restore = addPlanGoalCommand(
    parent,
    'restore <host>',
    'open a drained host, and migrate its VMs back',
    'dwcp host restore host-b',
  )
    .option('--no-return', 'only open the host, and leave the VMs where they are')
    .option('--end-witness', 'make a witness an ordinary host; otherwise it stays closed');
  restore.action(async (host: string, options: HostRestoreOptions) => {
    // Draining and restoring every host in turn must not put VMs on a witness.
    const member = await withAgent(options, (client) => fetchClusterMember(client, host));
    if (member?.isWitness && !options.endWitness) {
      const text = `${host} stays a witness; to let it take VMs, add --end-witness`;
      return printResult(options, { host, isDrained: true, isWitness: true }, text);
    }
    if (!options.dryRun) await withAgent(options, (client) => client.setDrained(host, false));
    if (options.return) await showAndRunPlan({ type: 'restore', subject: host }, options);
    if (!options.dryRun)
      printResult(options, { host, isDrained: false }, `${host} takes VMs again`);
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

async function fetchClusterMember(
  client: AdminClient,
  host: string,
): Promise<GroupMember | undefined> {
  return (await client.groupMembers()).find((each) => each.host === host);
}

async function fetchVmNamesOfHost(client: AdminClient, host: string): Promise<readonly string[]> {
  return (await fetchClusterMember(client, host))?.vms ?? [];
}

/** A plan moves only running VMs, and a start or migration may have been under way. */
async function requireNoVmsLeft(client: AdminClient, host: string): Promise<void> {
  // Draining again waits until this agent has applied the plan's last migration.
  await client.setDrained(host, true);
  const remainingVms = await fetchVmNamesOfHost(client, host);
  if (remainingVms.length === 0) return;
  throw new DwcpError(
    'ERR_DWCP_PLACEMENT',
    `"${host}" is closed, but still has ${remainingVms.join(', ')}`,
    {
      hint: `See their state with "dwcp vm list --all". Stop them, or repeat: dwcp host drain ${host}`,
    },
  );
}

/** A reboot usually follows a drain, and would stop them. */
async function requireNoUnmanagedDomains(client: AdminClient, host: string): Promise<void> {
  const { names } = await client.call('listUnmanagedDomains', { host }).catch((error: unknown) => {
    if (!(error instanceof DwcpError && CANNOT_ASK_CODES.includes(error.code))) throw error;
    process.stderr.write(
      `warning: ${host} cannot be asked for domains that dwcp does not manage; if it is on, run "virsh list" there: ${error.message}\n`,
    );
    return { names: [] };
  });
  if (names.length === 0) return;
  const what = `"${host}" still runs domains that dwcp does not manage: ${names.join(', ')}`;
  throw new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: `Adopt them there with "dwcp vm adopt", or shut them down. Then repeat: dwcp host drain ${host}`,
  });
}
