/**
 * The Prometheus metrics of one agent. Each is either read from the node at scrape time or counted
 * from the node's events.
 */

import type { Logger } from 'pino';
import { Counter, Histogram, Registry } from 'prom-client';
import type { Subscription } from 'rxjs';
import { isUnfinished } from '../actors/view/view.ts';
import type { DwcpNode } from '../api/node.ts';
import type { MigrationStatus } from '../api.ts';
import { countAnomalies } from './telemetry/anomalies.ts';
import { addCacheSeries } from './telemetry/cache.ts';
import { addExpirySeries } from './telemetry/expiry.ts';
import { addFleetSeries } from './telemetry/fleet.ts';
import { addLinkSeries } from './telemetry/links.ts';
import { addPlacementSeries } from './telemetry/placement.ts';
import { addProcessSeries } from './telemetry/process.ts';
import { counter, gauge } from './telemetry/scraped.ts';
import { addByzantineFaultSeries } from './telemetry/trust.ts';
import { vmProblemsOf } from './vm-problems.ts';

const GUEST_STATES = ['running', 'paused', 'fenced', 'incoming', 'outcomeUnknown'] as const;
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
  addLinkSeries(registry, node);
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
  gauge(
    registry,
    'dwcp_vm_problem',
    '1 for each VM of the cluster that does not do what was asked.',
    ['guest', 'cause'],
    (series) => {
      for (const { vm, cause } of vmProblemsOf(node)) series.set({ guest: vm, cause }, 1);
    },
  );
  gauge(
    registry,
    'dwcp_vm_survives_host',
    '1 if the VM would fail over if this host died now; protected says whether that was asked for.',
    ['guest', 'protected'],
    (series) => {
      const vms = node.guests().map(({ name }) => name);
      for (const { vm, isProtectionWanted, wouldSurvive } of node.vms.survival(vms))
        series.set({ guest: vm, protected: String(isProtectionWanted) }, Number(wouldSurvive));
    },
  );
  gauge(
    registry,
    'dwcp_failover_suspended',
    '1 while failover is suspended for the whole cluster.',
    [],
    (series) => series.set(Number(node.maintenance.failoverSuspension() !== null)),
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
  const runningMigrations = () => node.migrations().filter(isRunning);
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
    else if (!isRunning(event.status)) {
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

function isRunning(status: MigrationStatus): boolean {
  return isUnfinished(status) && status.phase !== 'outcomeUnknown';
}
