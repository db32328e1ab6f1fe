/**
 * The Prometheus metrics of one agent. Each is either read from the node at scrape time or counted
 * from the node's events.
 */

import type { Logger } from 'pino';
import { Counter, Histogram, Registry } from 'prom-client';
import type { Subscription } from 'rxjs';
import type { ContentCacheCounters, DwcpNode, MigrationStatus } from '../api.ts';
import { countAnomalies } from './telemetry/anomalies.ts';
import { counter } from './telemetry/counter.ts';
import { addExpirySeries } from './telemetry/expiry.ts';
import { addFleetSeries } from './telemetry/fleet.ts';
import { gauge } from './telemetry/gauge.ts';
import { addPlacementSeries } from './telemetry/placement.ts';
import { addProcessSeries } from './telemetry/process.ts';
import { addByzantineFaultSeries } from './telemetry/trust.ts';

const GUEST_STATES = ['running', 'paused', 'fenced', 'incoming', 'outcomeUnknown'] as const;
const FINAL_PHASES: ReadonlySet<string> = new Set([
  'completed',
  'failed',
  'cancelled',
  'outcomeUnknown',
]);
const DOWNTIME_BUCKETS_SEC = [0.01, 0.03, 0.06, 0.1, 0.2, 0.345, 0.5, 1, 2, 5];
/** How many finished migrations are remembered, to avoid counting one twice. */
const COUNTED_MIGRATIONS_MAX = 10_000;

export interface AgentMetrics {
  readonly registry: Registry;
  close(): void;
}

export function collectAgentMetrics(node: DwcpNode, logger?: Logger): AgentMetrics {
  const registry = new Registry();
  const stopSampling = addProcessSeries(registry);
  addGuestSeries(registry, node);
  addPeerSeries(registry, node);
  addGroupSeries(registry, node);
  addFleetSeries(registry, node);
  addByzantineFaultSeries(registry, node);
  addExpirySeries(registry, node);
  addPlacementSeries(registry, node.placement);
  addCacheSeries(registry, node);
  addNativeEngineSeries(registry, node);
  addRunningMigrationSeries(registry, node);
  addFlagSeries(registry, node);
  const subscription = countEvents(registry, node);
  subscription.add(countAnomalies(registry, node, logger));
  subscription.add(stopSampling);
  return { registry, close: () => subscription.unsubscribe() };
}

function addGuestSeries(registry: Registry, node: DwcpNode): void {
  gauge(
    registry,
    'dwcp_guests',
    'VMs on this host by state; fenced means frozen for switchover.',
    ['state'],
    (series) => {
      for (const state of GUEST_STATES) {
        series.set({ state }, node.guests().filter((guest) => guest.state === state).length);
      }
    },
  );
  gauge(
    registry,
    'dwcp_vms_waiting',
    'VMs of the cluster that should run and do not.',
    [],
    (series) => series.set(node.waitingVms?.().length ?? 0),
  );
  const addGuestGauge = (name: string, help: string, value: (guest: Guest) => number | null) =>
    gauge(registry, name, help, ['guest'], (series) => {
      for (const guest of node.guests()) {
        const measured = value(guest);
        if (measured !== null) series.set({ guest: guest.name }, measured);
      }
    });
  addGuestGauge('dwcp_guest_memory_bytes', 'Memory size of the VM.', (guest) => guest.memoryBytes);
  addGuestGauge(
    'dwcp_guest_epoch',
    'Ownership epoch; exported only where the VM is running or paused.',
    // The alert DwcpTwoOwners fires if two hosts export this metric for one VM. So a host must not
    // export it for a VM that is frozen after leaving, or that is still arriving.
    ({ state, epoch }) => (state === 'running' || state === 'paused' ? epoch : null),
  );
  addGuestGauge(
    'dwcp_guest_operations',
    'Operations completed by a built-in test VM.',
    (guest) => guest.workload?.operations ?? null,
  );
  addGuestGauge(
    'dwcp_guest_longest_gap_seconds',
    'Longest pause that a built-in test VM observed.',
    (guest) => guest.workload && guest.workload.longestGapMs / 1000,
  );
}

type Guest = ReturnType<DwcpNode['guests']>[number];

function addPeerSeries(registry: Registry, node: DwcpNode): void {
  const addPeerGauge = (name: string, help: string, value: (peer: Peer) => number) =>
    gauge(registry, name, help, ['peer'], (series) => {
      for (const peer of node.peers()) series.set({ peer: peer.id }, value(peer));
    });
  const addPeerCounter = (name: string, help: string, total: (peer: Peer) => number) =>
    counter(registry, name, help, ['peer'], (series) => {
      for (const peer of node.peers()) series.inc({ peer: peer.id }, total(peer));
    });
  addPeerGauge('dwcp_link_connected', '1 while the link is up.', (peer) =>
    peer.connected ? 1 : 0,
  );
  addPeerGauge('dwcp_link_streams', 'Bulk streams of the link.', (peer) => peer.streams);
  addPeerCounter('dwcp_link_sent_bytes_total', 'Bytes sent.', (peer) => peer.wireBytesSent);
  addPeerCounter(
    'dwcp_link_received_bytes_total',
    'Bytes received.',
    (peer) => peer.wireBytesReceived,
  );
  addPeerCounter(
    'dwcp_link_reinjected_chunks_total',
    'Chunks sent again.',
    (peer) => peer.chunksReinjected,
  );
  addPeerCounter(
    'dwcp_link_corrupt_chunks_total',
    'Chunks that arrived damaged.',
    (peer) => peer.chunksCorrupt,
  );
  addPeerCounter(
    'dwcp_link_forged_frames_total',
    'Frames that failed authentication.',
    (peer) => peer.framesForged,
  );
  addPeerCounter(
    'dwcp_link_replayed_frames_total',
    'Frames rejected as replays.',
    (peer) => peer.framesReplayed,
  );
  gauge(
    registry,
    'dwcp_link_encryption',
    '1 for the cipher in use; off on a trusted network.',
    ['peer', 'cipher'],
    (series) => {
      for (const { id, encryption } of node.peers()) {
        if (encryption !== null) series.set({ peer: id, cipher: encryption }, 1);
      }
    },
  );
  addPeerGauge(
    'dwcp_link_rdma_streams',
    'Bulk streams that use RDMA.',
    (peer) => peer.rdma.streams,
  );
  addPeerCounter(
    'dwcp_link_rdma_fallbacks_total',
    'Fallbacks from RDMA to TCP.',
    (peer) => peer.rdma.fallbacks,
  );
  addPeerCounter(
    'dwcp_link_rdma_bytes_total',
    'Bytes written to RDMA ring buffers.',
    (peer) => peer.rdma.writtenBytes,
  );
  addPeerCounter(
    'dwcp_link_rdma_direct_bytes_total',
    'Bytes written by zero-copy RDMA.',
    (peer) => peer.rdma.directBytes,
  );
  addPeerCounter(
    'dwcp_link_rdma_paths_held_total',
    'Queue pairs that failed during zero-copy writes.',
    (peer) => peer.rdma.pathsHeld,
  );
  addPeerCounter(
    'dwcp_link_rdma_work_requests_total',
    'RDMA work requests posted.',
    (peer) => peer.rdma.workRequests,
  );
  addPeerCounter(
    'dwcp_link_rdma_doorbells_total',
    'RDMA doorbells rung.',
    (peer) => peer.rdma.doorbells,
  );
  addPeerCounter(
    'dwcp_link_rdma_completions_total',
    'RDMA completions received.',
    (peer) => peer.rdma.completions,
  );
  addPeerGauge(
    'dwcp_link_max_bandwidth_bytes_per_second',
    'Bandwidth limit; 0 is unlimited.',
    (peer) => peer.maxBandwidth,
  );
  gauge(
    registry,
    'dwcp_link_problem',
    '1 for the error code of a link that is down.',
    ['peer', 'code'],
    (series) => {
      for (const peer of node.peers()) {
        if (peer.problem !== null) series.set({ peer: peer.id, code: peer.problem.code }, 1);
      }
    },
  );
  gauge(registry, 'dwcp_link_mode', '1 for the mode in use.', ['peer', 'mode'], (series) => {
    for (const peer of node.peers()) series.set({ peer: peer.id, mode: peer.mode }, 1);
  });
  gauge(
    registry,
    'dwcp_link_mode_pinned',
    '1 if an operator pinned the mode.',
    ['peer'],
    (series) => {
      for (const { id, modePolicy } of node.peers()) {
        series.set({ peer: id }, modePolicy === 'auto' ? 0 : 1);
      }
    },
  );
}

type Peer = ReturnType<DwcpNode['peers']>[number];

function addGroupSeries(registry: Registry, node: DwcpNode): void {
  const addGroupGauge = (name: string, help: string, value: (group: Group) => number) =>
    gauge(registry, name, help, [], (series) => series.set(value(node.group())));
  addGroupGauge('dwcp_group_has_leader', '1 while this host knows a leader.', (group) =>
    group.leader === null ? 0 : 1,
  );
  addGroupGauge('dwcp_group_is_leader', '1 while this host is the leader.', (group) =>
    group.leader === node.id ? 1 : 0,
  );
  addGroupGauge('dwcp_group_term', 'Current election term.', (group) => group.term);
  addGroupGauge(
    'dwcp_group_commit_index',
    'Index of the last committed log entry.',
    (group) => group.commitIndex,
  );
  addGroupGauge(
    'dwcp_group_applied_index',
    'Index of the last log entry applied here.',
    (group) => group.appliedIndex,
  );
  gauge(registry, 'dwcp_vms_owned', 'VMs of the cluster by owner.', ['owner'], (series) => {
    for (const { owner } of node.owners()) series.inc({ owner });
  });
}

type Group = ReturnType<DwcpNode['group']>;

/** An agent without a cache has none of these series. */
function addCacheSeries(registry: Registry, node: DwcpNode): void {
  if (node.contentCache() === null) return;
  const addCacheGauge = (
    name: string,
    help: string,
    value: (cache: ContentCacheCounters) => number,
  ) =>
    gauge(registry, name, help, [], (series) => {
      const cache = node.contentCache();
      if (cache !== null) series.set(value(cache));
    });
  const addCacheCounter = (
    name: string,
    help: string,
    total: (cache: ContentCacheCounters) => number,
  ) =>
    counter(registry, name, help, [], (series) => {
      const cache = node.contentCache();
      if (cache !== null) series.inc(total(cache));
    });
  addCacheGauge('dwcp_content_cache_pages', 'Pages in the content cache.', (cache) => cache.pages);
  addCacheGauge('dwcp_content_cache_bytes', 'Size of the cache on disk.', (cache) => cache.bytes);
  addCacheGauge(
    'dwcp_content_cache_max_bytes',
    'Size limit of the cache.',
    (cache) => cache.bytesMax,
  );
  addCacheCounter(
    'dwcp_content_cache_hits_total',
    'Pages found in the cache.',
    (cache) => cache.hits,
  );
  addCacheCounter(
    'dwcp_content_cache_misses_total',
    'Pages not found in the cache.',
    (cache) => cache.misses,
  );
  addCacheCounter(
    'dwcp_content_cache_saved_bytes_total',
    'Uncompressed bytes that cache hits saved.',
    (cache) => cache.savedBytes,
  );
  addCacheCounter(
    'dwcp_content_cache_corrupt_pages_total',
    'Cached pages found corrupt and sent again.',
    (cache) => cache.corruptPages,
  );
  addCacheCounter(
    'dwcp_content_cache_evicted_pages_total',
    'Pages evicted from the cache.',
    (cache) => cache.evictedPages,
  );
  addCacheCounter(
    'dwcp_content_cache_write_errors_total',
    'Pages that could not be written to the cache.',
    (cache) => cache.writeErrors,
  );
}

function addNativeEngineSeries(registry: Registry, node: DwcpNode): void {
  const help = "Time under the data plane's one lock. At a rate near 1, more threads do not help.";
  counter(registry, 'dwcp_engine_lock_seconds_total', help, [], (series) =>
    series.inc((node.engineLockMs?.() ?? 0) / 1000),
  );
}

function addFlagSeries(registry: Registry, node: DwcpNode): void {
  const help = '1 while new migrations from this host use the feature.';
  gauge(registry, 'dwcp_flag_on', help, ['flag', 'rollout'], (series) => {
    for (const { flag, value, rollout } of node.flags.list()) {
      series.set({ flag, rollout: rollout?.phase ?? 'none' }, Number(value));
    }
  });
}

function addRunningMigrationSeries(registry: Registry, node: DwcpNode): void {
  const runningMigrations = () => node.migrations().filter((each) => !FINAL_PHASES.has(each.phase));
  gauge(registry, 'dwcp_migrations_running', 'Migrations in progress.', ['side'], (series) => {
    for (const side of ['source', 'destination']) {
      series.set({ side }, runningMigrations().filter((each) => each.side === side).length);
    }
  });
  const addMigrationGauge = (
    name: string,
    help: string,
    value: (each: MigrationStatus) => number,
  ) =>
    gauge(registry, name, help, ['migration', 'guest'], (series) => {
      for (const each of runningMigrations()) {
        series.set({ migration: each.migrationId, guest: each.guest }, value(each));
      }
    });
  addMigrationGauge('dwcp_migration_round', 'Pre-copy round.', (each) => each.round);
  addMigrationGauge(
    'dwcp_migration_remaining_bytes',
    'Bytes left to send.',
    (each) => each.remainingBytes,
  );
  addMigrationGauge(
    'dwcp_migration_dirty_bytes_per_second',
    'How fast the guest dirties its memory.',
    (each) => each.dirtyBytesPerSec,
  );
  addMigrationGauge(
    'dwcp_migration_goodput_bytes_per_second',
    'Memory acknowledged by the destination per second.',
    (each) => each.goodputBytesPerSec,
  );
}

function countEvents(registry: Registry, node: DwcpNode): Subscription {
  const registers = [registry];
  const finishedMigrations = new Counter({
    name: 'dwcp_migrations_finished_total',
    help: 'Migrations that ended here, by side and outcome.',
    labelNames: ['side', 'outcome'],
    registers,
  });
  const downtimeHistogram = new Histogram({
    name: 'dwcp_migration_stopped_seconds',
    help: 'Downtime of migrations, measured at the source.',
    buckets: DOWNTIME_BUCKETS_SEC,
    registers,
  });
  const modeChanges = new Counter({
    name: 'dwcp_link_mode_changes_total',
    help: 'Link mode changes by outcome.',
    labelNames: ['peer', 'to', 'outcome'],
    registers,
  });
  const linkChanges = new Counter({
    name: 'dwcp_link_changes_total',
    help: 'Links that came up or went down.',
    labelNames: ['peer', 'change'],
    registers,
  });
  const faults = new Counter({
    name: 'dwcp_faults_total',
    help: 'Background errors by code.',
    labelNames: ['code'],
    registers,
  });
  // Count the links that came up before we subscribed to the node's events.
  for (const { id, connected } of node.peers()) {
    if (connected) linkChanges.inc({ peer: id, change: 'peerUp' });
  }
  const countedMigrationKeys = new Set<string>();
  const lastModeChangeByPeer = new Map<string, string>();
  return node.events$.subscribe((event) => {
    if (event.type === 'fault') faults.inc({ code: event.error.code });
    else if (event.type === 'linkMode') {
      const { number, to, outcome } = event.change;
      const key = `${number} ${outcome}`;
      // Skip repeats: the event for a mode change is emitted again once the change has taken
      // effect.
      if (outcome === 'inForce' || lastModeChangeByPeer.get(event.peer) === key) return;
      lastModeChangeByPeer.set(event.peer, key);
      modeChanges.inc({ peer: event.peer, to, outcome });
    } else if (event.type === 'peerUp' || event.type === 'peerDown') {
      linkChanges.inc({ peer: event.peer, change: event.type });
    } else if (event.type !== 'migration') return;
    else if (FINAL_PHASES.has(event.status.phase)) {
      const { status } = event;
      const key = `${status.migrationId}/${status.side}/${status.phase}`;
      if (countedMigrationKeys.has(key)) return;
      if (countedMigrationKeys.size === COUNTED_MIGRATIONS_MAX) countedMigrationKeys.clear();
      countedMigrationKeys.add(key);
      finishedMigrations.inc({ side: status.side, outcome: status.phase });
      if (status.receipt !== null) downtimeHistogram.observe(status.receipt.stoppedMs / 1000);
    }
  });
}
