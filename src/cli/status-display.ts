/** The text of `dwcp status`: the verdict, then the cluster at a glance, then this host's details. */
import type { AgentStatus } from '../agent/admin/status-wire.ts';
import type { Health } from '../agent/health.ts';
import type { ClusterVm } from '../agent/inventory.ts';
import { isUnreachable } from '../agent/vm-problems.ts';
import type { ContentCacheCounters, GroupMember, PeerStatus } from '../api.ts';
import { formatBytes, formatCount, formatRate } from '../util/units.ts';
import { describeCluster, describeConsensus } from './consensus-display.ts';
import { describeSlowDataPaths } from './data-paths.ts';
import { describeHeldMigrations } from './migration-display.ts';
import { formatTable } from './output.ts';
import { describeOverrides } from './settings.ts';

type VmState = Pick<ClusterVm, 'name' | 'state'>;

const NAMES_SHOWN_MAX = 8;

export function describeStatus(
  status: AgentStatus,
  members: readonly GroupMember[],
  vms: readonly VmState[] | null,
): string {
  const { health, group, peers } = status;
  const paragraphs = [
    [describeVerdict(health), ...describeHealth(health)],
    [
      `quorum      ${describeQuorum(status, members)}`,
      `hosts       ${describeHosts(members)}`,
      `VMs         ${vms === null ? 'unknown; see: dwcp vm list --all' : describeVms(vms)}`,
      `failover    ${describeFailover(status)}`,
      `migrations  ${describeMigrations(status)}`,
    ],
    [
      ...describeHeldMigrations(status.heldMigrations),
      ...peers.flatMap(describeLinkProblems),
      ...describeMigrationNetwork(peers),
      ...describeOverrides(status.overriddenSettings),
      ...describeSlowDataPaths(status.guests),
    ],
    [
      `this host is ${status.node}; its agent has run for ${describeUptime(status.uptimeMs)}, on control port ${status.controlPort} and bulk port ${status.bulkPort}`,
      ...describeCluster(group),
      ...describeConsensus(group.consensus),
      ...describeCache(status.contentCache),
    ],
    peers.length === 0 ? [] : [formatLinkTable(peers)],
  ];
  return paragraphs.flatMap((lines) => (lines.length === 0 ? [] : lines.join('\n'))).join('\n\n');
}

export function describeHealth({ problems, warnings }: Health): readonly string[] {
  return [
    ...problems.map((text) => `problem: ${text}`),
    ...warnings.map((text) => `warning: ${text}`),
  ];
}

function describeVerdict({ problems, warnings }: Health): string {
  if (problems.length > 0) return 'The cluster is not healthy.';
  if (warnings.length === 0) return 'The cluster is healthy.';
  return `The cluster is healthy, with ${formatCount(warnings.length, 'warning')}.`;
}

function describeQuorum({ group }: AgentStatus, members: readonly GroupMember[]): string {
  const { voters, leader } = group;
  const reachable = members.filter((each) => voters.includes(each.host) && !isUnreachable(each));
  const votersText = `${reachable.length} of ${formatCount(voters.length, 'voter')} reachable`;
  return leader === null ? `no: ${votersText}` : `yes: leader ${leader}, ${votersText}`;
}

function describeHosts(members: readonly GroupMember[]): string {
  const hostsIn = (state: string): string[] =>
    members.flatMap((member) => (stateOf(member) === state ? member.host : []));
  return describeGroups(
    ['up', 'drained', 'shutting down', 'shut down', 'unreachable'].map((state) => [
      state,
      hostsIn(state),
    ]),
  );
}

function stateOf(member: GroupMember): string {
  if (member.record?.shutdown !== undefined)
    return isUnreachable(member) ? 'shut down' : 'shutting down';
  if (isUnreachable(member)) return 'unreachable';
  return member.isDrained ? 'drained' : 'up';
}

function describeVms(vms: readonly VmState[]): string {
  const states = [...new Set(vms.map(({ state }) => state))].sort();
  const namesIn = (state: string): string[] =>
    vms.flatMap((vm) => (vm.state === state ? vm.name : []));
  return describeGroups(states.map((state) => [state, namesIn(state)]));
}

function describeFailover({ survival, suspension }: AgentStatus): string {
  if (suspension !== null) {
    const wanted = survival.flatMap(({ vm, isProtectionWanted }) => (isProtectionWanted ? vm : []));
    return `suspended; ${describeGroups([['protected afterwards', wanted]], 'no VM is protected')}`;
  }
  const vmsBy = (means: string | null): string[] =>
    survival.flatMap(({ vm, wouldSurvive, by }) =>
      (wouldSurvive ? by : null) === means ? vm : [],
    );
  return describeGroups(
    [
      ['protected', vmsBy('lease')],
      ['after fencing', vmsBy('fencing')],
      ['would stay down', vmsBy(null)],
    ],
    'no VM to protect',
  );
}

function describeMigrations({ owners, waitingMoves }: AgentStatus): string {
  const routes = owners.flatMap(({ vm, owner, movingTo }) =>
    movingTo === null ? [] : `${vm} from ${owner} to ${movingTo}`,
  );
  const running = describeGroups([['running', routes]], 'none running');
  return waitingMoves === 0 ? running : `${running}; ${waitingMoves} queued on this host`;
}

/** Such as "2 up (a, b); 1 drained (c)". Empty groups are left out. */
function describeGroups(
  groups: readonly (readonly [label: string, names: readonly string[]])[],
  ifAllEmpty = 'none',
): string {
  const texts = groups.flatMap(([label, names]) => {
    const shown =
      names.length > NAMES_SHOWN_MAX ? [...names.slice(0, NAMES_SHOWN_MAX), '...'] : names;
    return names.length === 0 ? [] : `${names.length} ${label} (${shown.join(', ')})`;
  });
  return texts.join('; ') || ifAllEmpty;
}

function describeUptime(uptimeMs: number): string {
  const minutes = Math.floor(uptimeMs / 60_000);
  if (minutes < 2) return `${Math.round(uptimeMs / 1000)} s`;
  if (minutes < 120) return `${minutes} minutes`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} hours` : `${Math.floor(hours / 24)} days`;
}

function describeLinkProblems(peer: PeerStatus): readonly string[] {
  const { id, connected, problem, transportFallback, rdma } = peer;
  const lines = [];
  if (!connected && problem !== null) {
    lines.push(`the link to ${id} is down: ${problem.message} (${problem.code})`);
    if (problem.hint !== null) lines.push(`  ${problem.hint}`);
  }
  if (transportFallback !== null) lines.push(`${id}: no RDMA: ${transportFallback}`);
  if (rdma.directFallback !== '')
    lines.push(`${id}: RDMA used ring buffers instead of zero-copy: ${rdma.directFallback}`);
  return lines;
}

function describeMigrationNetwork(peers: readonly PeerStatus[]): readonly string[] {
  if (peers.every(({ migrationNetwork }) => migrationNetwork === null)) return [];
  return peers.flatMap(({ id, streams, migrationNetwork, migrationAddress }) => {
    if (streams === 0) return [];
    return migrationNetwork === null
      ? `${id}: migrations use the ordinary addresses`
      : `${id}: migrations use the network ${migrationNetwork}, to ${migrationAddress}`;
  });
}

const LINK_COLUMNS: Readonly<Record<string, (peer: PeerStatus) => string>> = {
  PEER: ({ id }) => id,
  LINK: ({ connected }) => (connected ? 'connected' : 'down'),
  STREAMS: ({ streams }) => String(streams),
  MODE: ({ mode, modePolicy }) => (modePolicy === 'auto' ? mode : `${mode} (pinned)`),
  ENCRYPTION: ({ encryption }) => encryption ?? '-',
  TRANSPORT: ({ transport }) => transport ?? '-',
  CONGESTION: ({ congestionControl }) => congestionControl ?? '-',
  LIMIT: ({ maxBandwidth }) => (maxBandwidth === 0 ? '-' : formatRate(maxBandwidth)),
  SENT: ({ wireBytesSent }) => formatBytes(wireBytesSent),
  RECEIVED: ({ wireBytesReceived }) => formatBytes(wireBytesReceived),
};

function formatLinkTable(peers: readonly PeerStatus[]): string {
  const rows = peers.map((peer) => Object.values(LINK_COLUMNS).map((cellOf) => cellOf(peer)));
  return formatTable(Object.keys(LINK_COLUMNS), rows);
}

function describeCache(cache: ContentCacheCounters | null): readonly string[] {
  if (cache === null) return [];
  const { pages, bytes, bytesMax, hits, misses, savedBytes, corruptPages, writeErrors } = cache;
  const line = `content cache: ${pages} pages, ${formatBytes(bytes)} of ${formatBytes(bytesMax)}, ${hits} hits, ${misses} misses, ${formatBytes(savedBytes)} not sent to this host`;
  const problems = [
    ...(corruptPages === 0
      ? []
      : [`${corruptPages} cached pages were corrupt and were sent again`]),
    ...(writeErrors === 0
      ? []
      : [`${writeErrors} writes failed: check whether the cache's disk is full`]),
  ];
  return [line, ...problems.map((each) => `  ${each}`)];
}
