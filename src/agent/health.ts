/** What is wrong with the cluster as this host sees it, for `status`, `/ready`, the web UI and the log. */

import type { DwcpNode } from '../api/node.ts';
import type { GroupMember, PeerStatus } from '../api.ts';
import { formatCount } from '../util/units.ts';
import { survivalWarnings } from './survival.ts';
import { isUnreachable, type VmProblem, vmProblemsOf } from './vm-problems.ts';

export interface Health {
  /** Without a quorum no VM starts, stops or migrates. Running VMs keep running, unless they are protected. */
  readonly hasQuorum: boolean;
  /** This host has a quorum, its mounts and its hook, takes part in decisions, and is not shutting down. */
  readonly isReady: boolean;
  /** What is broken now. Each sentence names the next step. */
  readonly problems: readonly string[];
  /** What will break or is at risk. */
  readonly warnings: readonly string[];
}

const VM_PROBLEMS_SHOWN_MAX = 20;

export function healthOf(node: DwcpNode): Health {
  const { leader, problem, voters, cluster } = node.group();
  const members = node.groupMembers();
  const clusterProblem = cluster.problem;
  const isShuttingDown = members.some(({ host, record }) => host === node.id && record?.shutdown);
  const hostProblems = node.hostProblems?.() ?? [];
  return {
    hasQuorum: leader !== null,
    isReady:
      leader !== null && clusterProblem === null && !isShuttingDown && hostProblems.length === 0,
    problems: [
      ...(leader === null ? [describeNoQuorum(problem)] : []),
      ...(clusterProblem === null ? [] : [clusterProblem]),
      ...hostProblems,
      ...(node.fencingProblems?.() ?? []),
      ...members.flatMap(describeUnreachableHost),
      ...node.peers().flatMap(describeDataProblem),
      ...members.flatMap(describeFullDisk),
      ...describeVmProblems(vmProblemsOf(node)),
    ],
    warnings: [
      ...(voters.length === 2 ? [TWO_VOTERS_WARNING] : []),
      ...cluster.disagreeing.map(describeDifferentState),
      ...survivalWarnings(node),
      ...members.flatMap(describeLowSpace),
      ...members.flatMap(describeDrainedHost),
      ...members.flatMap(describeHostShutdown),
      ...node.warnings(),
    ],
  };
}

const TWO_VOTERS_WARNING =
  'the cluster has two voters, so losing either one stops all decisions; add a third host, or a witness with: dwcp group add HOST --witness';

export function describeNoQuorum(cause: string | null): string {
  return `${cause ?? 'no quorum'}. No VM can start or migrate. Bring hosts back, or give their new addresses with "dwcp host set-address". If they are lost permanently, see: dwcp group recover --help`;
}

function describeDifferentState(host: string): string {
  return `the replicated state of ${host} differs from this host's; see "A host whose state differs" in docs/how-to/recovery.md`;
}

function describeVmProblems(problems: readonly VmProblem[]): readonly string[] {
  const shown = problems.slice(0, VM_PROBLEMS_SHOWN_MAX).map(({ text }) => text);
  const omittedCount = problems.length - shown.length;
  return omittedCount === 0
    ? shown
    : [...shown, `${omittedCount} more VMs have a problem; see: dwcp vm list --all`];
}

function describeUnreachableHost(member: GroupMember): readonly string[] {
  const { host, vms, isDrained } = member;
  if (!isUnreachable(member) || (isDrained && vms.length === 0)) return [];
  const suggestedCommand = vms.length === 0 ? 'dwcp host list' : 'dwcp vm list --all';
  return [
    `${host} is unreachable, with ${formatCount(vms.length, 'VM')}; see: ${suggestedCommand}`,
  ];
}

function describeDataProblem({ connected, problem }: PeerStatus): readonly string[] {
  return connected && problem !== null ? [`${problem.message}. ${problem.hint}`] : [];
}

function describeFullDisk({ host, record }: GroupMember): readonly string[] {
  if (record?.spaceShortage !== 'full') return [];
  return [
    `the disk of ${host}'s data directory is full, so its log runs on a reserve and no VM can start there; free some space on ${host}`,
  ];
}

function describeLowSpace({ host, record }: GroupMember): readonly string[] {
  if (record?.spaceShortage !== 'low') return [];
  return [`the disk of ${host}'s data directory is almost full; free some space on ${host}`];
}

function describeHostShutdown({
  host,
  record,
  connected,
  shutdownWaitMs,
}: GroupMember): readonly string[] {
  if (record?.shutdown === undefined) return [];
  if (connected !== false) return [`${host} is shutting down, and takes no VMs`];
  if (record.shutdown === 'poweringOff') return [`${host} was shut down`];
  const what = record.shutdown === 'rebooting' ? 'a reboot' : 'a shutdown';
  if (shutdownWaitMs === undefined) return [`${host} announced ${what}, but has not come back`];
  const seconds = Math.ceil(shutdownWaitMs / 1000);
  return [`${host} announced ${what}, and is expected back within ${seconds} s`];
}

function describeDrainedHost({ host, vms, isDrained }: GroupMember): readonly string[] {
  if (!isDrained) return [];
  if (vms.length === 0)
    return [`${host} is drained; open it again with: dwcp host restore ${host}`];
  return [`${host} is drained but still has VMs; repeat: dwcp host drain ${host}`];
}
