/** What `dwcp host drain` and `dwcp host restore` do. */
import type { AdminClient } from '../agent/admin-client.ts';
import { isUnreachable } from '../agent/vm-problems.ts';
import type { GroupMember } from '../api.ts';
import type { Plan } from '../ports/placement.ts';
import { hasAppliedLog } from '../protocols/placement/cluster.ts';
import { temporaryObstaclesOf } from '../protocols/placement/plans/obstacles.ts';
import { DwcpError, type ErrorCode } from '../util/errors.ts';
import { withAgent } from './agent-connection.ts';
import { BoundedWait } from './bounded-wait.ts';
import {
  goalOf,
  type PlanGoalOptions,
  showAndRunPlan,
  showPlan,
} from './commands/placement/goals.ts';
import { parseMsUntilDeadline } from './deadline.ts';
import { printPlanUntilIdle, requireAllMigrated } from './follow-plan.ts';
import { printNote, printResult } from './output.ts';

export interface HostDrainOptions extends PlanGoalOptions {
  readonly wait: string;
}

export interface HostRestoreOptions extends HostDrainOptions {
  readonly return: boolean;
  readonly endWitness?: true;
}

/** The host is off, or embeds dwcp without an agent. */
const CANNOT_ASK_CODES: readonly ErrorCode[] = [
  'ERR_DWCP_PEER_UNREACHABLE',
  'ERR_DWCP_UNSUPPORTED',
];

export function drainHost(host: string, options: HostDrainOptions): Promise<void> {
  const goal = goalOf({ type: 'evacuate', subject: host }, options);
  const wait = waitOf(options);
  return withAgent(options, async (client) => {
    if (options.dryRun) {
      await showAndRunPlan(goal, options);
      return await requireNoUnmanagedDomains(client, host);
    }
    await client.setDrained(host, true, goal);
    const hasVmsToMigrate =
      (await fetchVmNamesOfHost(client, host)).length > 0 ||
      (options.stopped && (await client.call('listStoppedVms', { host })).names.length > 0);
    // An empty host needs no plan, and may be off already.
    if (hasVmsToMigrate) await runPlans(() => client.proposePlan(goal), wait, options);
    await requireNoVmsLeft(client, host);
    await requireNoUnmanagedDomains(client, host);
    const stoppedVms = await fetchStoppedVms(client, host);
    printResult(options, { host, isDrained: true, stoppedVms }, describeDrained(host, stoppedVms));
  });
}

export async function restoreHost(host: string, options: HostRestoreOptions): Promise<void> {
  const goal = goalOf({ type: 'restore', subject: host }, options);
  const wait = waitOf(options);
  // The command may run on the host that has just booted. A new connection has no backoff.
  const ask = <T>(use: (client: AdminClient) => Promise<T>): Promise<T> =>
    wait.retry(() => withAgent(options, use));
  const isOpen = await ask(async (client) => {
    if (!options.dryRun) await requireCurrentLog(client);
    const member = await fetchClusterMember(client, host);
    // Draining and restoring every host in turn must not put VMs on a witness.
    if (!options.endWitness && member?.isWitness) return false;
    if (options.dryRun) return true;
    if (options.return && member?.isDrained) requireBack(member);
    await client.setDrained(host, false);
    return true;
  });
  if (!isOpen) {
    const text = `${host} stays a witness; to let it take VMs, add --end-witness`;
    return printResult(options, { host, isDrained: true, isWitness: true }, text);
  }
  if (options.dryRun) return options.return ? await showAndRunPlan(goal, options) : undefined;
  if (options.return)
    await runPlans(() => ask((client) => client.proposePlan(goal)), wait, options);
  printResult(options, { host, isDrained: false }, `${host} takes VMs again`);
}

function describeDrained(host: string, stoppedVms: readonly string[]): string {
  const nextStep = `afterwards run: dwcp host restore ${host}`;
  if (stoppedVms.length === 0) return `${host} is drained and has no VMs; ${nextStep}`;
  return [
    `these stopped VMs have their disks on ${host}, and cannot start until it is restored: ${stoppedVms.join(', ')}`,
    `  to take them along: dwcp host drain ${host} --stopped`,
    `${host} is drained and runs no VMs; ${nextStep}`,
  ].join('\n');
}

function waitOf({ wait, dryRun }: HostDrainOptions): BoundedWait {
  const limitMs = /^0+(?:s|min|h)?$/.test(wait)
    ? 0
    : parseMsUntilDeadline(wait, new Date(), '--wait');
  return new BoundedWait(dryRun ? 0 : limitMs);
}

/** Migrates the VMs that can go now, and plans again for those whose obstacle may go away. */
async function runPlans(
  propose: () => Promise<Plan>,
  wait: BoundedWait,
  options: HostDrainOptions,
): Promise<void> {
  for (;;) {
    const plan = await propose();
    const isEmpty = plan.moves.length === 0;
    if (isEmpty && (await wait.pause(temporaryObstaclesOf(plan)))) continue;
    showPlan(plan, options);
    const ended = await withAgent(options, async (client) =>
      printPlanUntilIdle(client, options, await client.runPlan(plan.id)),
    );
    if (ended.moves.some(({ state }) => state === 'moved')) wait.noteProgress();
    if (isEmpty || !(await wait.pause(temporaryObstaclesOf(ended))))
      return requireAllMigrated(ended);
  }
}

/** An agent that has just started knows of no witness yet. */
async function requireCurrentLog(client: AdminClient): Promise<void> {
  const { node, group } = await client.status();
  if (hasAppliedLog(group)) return;
  const why = group.problem ?? 'it has not caught up with the cluster yet';
  throw new DwcpError('ERR_DWCP_NO_QUORUM', `"${node}" cannot open a host: ${why}`);
}

/** While the host stays drained, the status reminds of a restore that was interrupted. */
function requireBack(member: GroupMember): void {
  if (!isUnreachable(member) && member.record?.shutdown === undefined) return;
  throw new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `host "${member.host}" is not back yet`, {
    hint: 'It stays drained. Repeat the command when it is back, or only open it with --no-return.',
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

async function fetchStoppedVms(client: AdminClient, host: string): Promise<readonly string[]> {
  return (await client.call('listStoppedVms', { host })).names;
}

/** A start or migration may have been under way when the plan was made. */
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
    printNote(
      `warning: ${host} cannot be asked for domains that dwcp does not manage; if it is on, run "virsh list" there: ${error.message}`,
    );
    return { names: [] };
  });
  if (names.length === 0) return;
  const what = `"${host}" still runs domains that dwcp does not manage: ${names.join(', ')}`;
  throw new DwcpError('ERR_DWCP_PLACEMENT', what, {
    hint: `Adopt them there with "dwcp vm adopt", or shut them down. Then repeat: dwcp host drain ${host}`,
  });
}
