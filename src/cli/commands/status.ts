import type { Command } from 'commander';
import type { Health } from '../../agent/health.ts';
import type { ContentCacheCounters, GroupView, PeerStatus, Problem } from '../../api.ts';
import type { VmSurvival } from '../../ports/vms.ts';
import { formatBytes, formatRate } from '../../util/units.ts';
import { addConnectionOptions, type ConnectionOptions, withAgent } from '../agent-connection.ts';
import { describeCluster, describeConsensus } from '../consensus-display.ts';
import { describeSlowDataPaths } from '../data-paths.ts';
import { describeHeldMigrations } from '../migration-display.ts';
import { addCommand, formatTable, printResult } from '../output.ts';
import { describeOverrides } from '../settings.ts';

export function addStatusCommand(program: Command): void {
  const command = addCommand(
    program,
    'status',
    'show the state of this host, its cluster and its links',
    'dwcp status --config agent.yaml',
  ).option('--check', 'print only what is wrong, and exit with 1 if anything is broken');
  addConnectionOptions(command).action(async (options: ConnectionOptions & { check?: true }) => {
    const status = await withAgent(options, (client) => client.status());
    const { health } = status;
    if (options.check) return printHealthCheck(options, health);
    const peerRows = status.peers.map((peer) => [
      peer.id,
      peer.connected ? 'connected' : 'down',
      String(peer.streams),
      peer.modePolicy === 'auto' ? peer.mode : `${peer.mode} (pinned)`,
      peer.encryption ?? '-',
      peer.transport ?? '-',
      peer.congestionControl ?? '-',
      peer.maxBandwidth === 0 ? '-' : formatRate(peer.maxBandwidth),
      formatBytes(peer.wireBytesSent),
      formatBytes(peer.wireBytesReceived),
    ]);
    const header = [
      ...[
        'PEER',
        'LINK',
        'STREAMS',
        'MODE',
        'ENCRYPTION',
        'TRANSPORT',
        'CONGESTION',
        'LIMIT',
        'SENT',
        'RECEIVED',
      ],
    ];
    const text = [
      `${status.node}: control port ${status.controlPort}, bulk port ${status.bulkPort}, up ${Math.round(status.uptimeMs / 1000)} s, ${status.guests.length === 1 ? '1 VM' : `${status.guests.length} VMs`}`,
      ...describeHealth(health),
      ...describeQueuedMigrations(status.waitingMoves),
      ...describeHeldMigrations(status.heldMigrations),
      ...describeSurvival(status.survival),
      ...describeGroup(status.group),
      ...describeOverrides(status.overriddenSettings),
      ...describeCache(status.contentCache),
      `dirty tracking of built-in test VMs: ${status.dirtyTracking}`,
      ...describeSlowDataPaths(status.guests),
      formatTable(header, peerRows),
      ...status.peers.flatMap(describeRdmaFallback),
      ...status.peers.flatMap(({ id, connected, problem }) =>
        connected || problem === null ? [] : describePeerProblem(id, problem),
      ),
    ].join('\n');
    printResult(options, status, text);
  });
}

function printHealthCheck(options: ConnectionOptions, health: Health): void {
  const ok = health.problems.length === 0;
  const lines = [...(ok ? ['ok: the cluster is healthy'] : []), ...describeHealth(health)];
  printResult(options, { ok, ...health }, lines.join('\n'));
  if (!ok) process.exitCode = 1;
}

function describeHealth({ problems, warnings }: Health): readonly string[] {
  return [
    ...problems.map((text) => `problem: ${text}`),
    ...warnings.map((text) => `warning: ${text}`),
  ];
}

function describeQueuedMigrations(migrationCount: number): readonly string[] {
  if (migrationCount === 0) return [];
  return [
    `${migrationCount === 1 ? '1 migration is' : `${migrationCount} migrations are`} queued; see: dwcp migrations`,
  ];
}

function describeSurvival(vms: readonly VmSurvival[]): readonly string[] {
  const count = vms.filter(({ wouldSurvive }) => wouldSurvive).length;
  return count === 0 ? [] : [`failover: ${count} of ${vms.length} VMs would survive their host`];
}

function describeGroup(group: GroupView): readonly string[] {
  const { voters, leader, term, commitIndex, appliedIndex, problem } = group;
  const line = `voters ${voters.join(', ')}: leader ${leader ?? '-'}, term ${term}, commit ${commitIndex}, applied ${appliedIndex}`;
  const lines = problem === null ? [line] : [line, `  ${problem}`];
  return [...lines, ...describeConsensus(group.consensus), ...describeCluster(group.cluster)];
}

function describeRdmaFallback({ id, transportFallback, rdma }: PeerStatus): readonly string[] {
  const { directFallback } = rdma;
  return [
    ...(transportFallback === null ? [] : [`${id}: no RDMA: ${transportFallback}`]),
    ...(directFallback === ''
      ? []
      : [`${id}: RDMA used ring buffers instead of zero-copy: ${directFallback}`]),
  ];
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

function describePeerProblem(peer: string, problem: Problem): readonly string[] {
  const line = `${peer}: ${problem.code}: ${problem.message}`;
  return problem.hint === null ? [line] : [line, `  ${problem.hint}`];
}
