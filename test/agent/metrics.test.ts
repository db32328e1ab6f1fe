import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pbftStatus } from '../../src/actors/pbft/status.ts';
import { startMetricsServer } from '../../src/agent/metrics-server.ts';
import type { PbftStatus } from '../../src/protocols/pbft/types.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { until } from '../util/until.ts';
import { FakeNode } from './fake-node.ts';
import { CONSENSUS, MODE_CHANGE, PLAN, RECEIPT, STATUS } from './samples.ts';
import { scrape } from './scrape.ts';

/** Every series that the agent can export, with the value that the test feeds in below. */
const EXPECTED: readonly (readonly [string, number])[] = [
  ['dwcp_guests{state="running"}', 1],
  ['dwcp_guests{state="paused"}', 0],
  ['dwcp_guests{state="fenced"}', 0],
  ['dwcp_guests{state="incoming"}', 0],
  ['dwcp_guests{state="outcomeUnknown"}', 0],
  ['dwcp_vm_survives_host{guest="vm1",protected="true"}', 1],
  ['dwcp_guest_memory_bytes{guest="vm1"}', 1 << 30],
  ['dwcp_guest_epoch{guest="vm1"}', 5],
  ['dwcp_guest_operations{guest="vm1"}', 777],
  ['dwcp_guest_longest_gap_seconds{guest="vm1"}', 0.0125],
  ['dwcp_link_connected{peer="b"}', 1],
  ['dwcp_link_streams{peer="b"}', 6],
  ['dwcp_link_rdma_streams{peer="b"}', 3],
  ['dwcp_link_rdma_fallbacks_total{peer="b"}', 1],
  ['dwcp_link_rdma_bytes_total{peer="b"}', 2 ** 20],
  ['dwcp_link_rdma_direct_bytes_total{peer="b"}', 2 ** 19],
  ['dwcp_link_rdma_paths_held_total{peer="b"}', 4],
  ['dwcp_link_rdma_work_requests_total{peer="b"}', 100],
  ['dwcp_link_rdma_doorbells_total{peer="b"}', 40],
  ['dwcp_link_rdma_completions_total{peer="b"}', 13],
  ['dwcp_link_sent_bytes_total{peer="b"}', 111],
  ['dwcp_link_received_bytes_total{peer="b"}', 222],
  ['dwcp_link_reinjected_chunks_total{peer="b"}', 3],
  ['dwcp_link_corrupt_chunks_total{peer="b"}', 2],
  ['dwcp_link_forged_frames_total{peer="b"}', 3],
  ['dwcp_link_replayed_frames_total{peer="b"}', 4],
  ['dwcp_link_encryption{peer="b",cipher="aes-128-gcm"}', 1],
  ['dwcp_link_max_bandwidth_bytes_per_second{peer="b"}', 5e6],
  ['dwcp_link_problem{peer="b",code="ERR_DWCP_PEER_UNREACHABLE"}', 1],
  ['dwcp_link_mode{peer="b",mode="datacenter"}', 1],
  ['dwcp_link_mode_pinned{peer="b"}', 1],
  ['dwcp_link_mode_changes_total{peer="b",to="datacenter",outcome="agreed"}', 1],
  ['dwcp_hosts{health="alive"}', 1],
  ['dwcp_hosts{health="suspect"}', 0],
  ['dwcp_hosts{health="dead"}', 1],
  ['dwcp_hosts_short_of_space{level="low"}', 0],
  ['dwcp_hosts_short_of_space{level="full"}', 0],
  ['dwcp_host_records{state="fresh"}', 0],
  ['dwcp_host_records{state="stale"}', 0],
  ['dwcp_host_records{state="missing"}', 2],
  ['dwcp_host_record_staleness_seconds', 0],
  ['dwcp_group_has_leader', 1],
  ['dwcp_group_is_leader', 0],
  ['dwcp_group_term', 4],
  ['dwcp_group_commit_index', 90],
  ['dwcp_group_applied_index', 89],
  ['dwcp_group_stuck', 0],
  ['dwcp_group_tolerated_liars', 0],
  ['dwcp_group_convicted_voters', 0],
  ['dwcp_vms_waiting', 0],
  ['dwcp_failover_suspended', 0],
  ['dwcp_fence_agents_failing', 0],
  ['dwcp_identity_expiry_timestamp_seconds{credential="crl"}', 2e9],
  ['dwcp_group_state_mismatches', 0],
  ['dwcp_group_outvoted', 0],
  ['dwcp_link_forecast_bytes_per_second{peer="c",estimate="expected"}', 1e6],
  ['dwcp_link_forecast_bytes_per_second{peer="c",estimate="low"}', 9e5],
  ['dwcp_link_forecast_bytes_per_second{peer="c",estimate="high"}', 2e6],
  ['dwcp_plan_left_vms{plan="p1",goal="evacuate"}', 2],
  ['dwcp_vms_owned{owner="a"}', 1],
  ['dwcp_content_cache_pages', 12],
  ['dwcp_content_cache_bytes', 5e4],
  ['dwcp_content_cache_max_bytes', 1e6],
  ['dwcp_content_cache_hits_total', 40],
  ['dwcp_content_cache_misses_total', 6],
  ['dwcp_content_cache_saved_bytes_total', 162560],
  ['dwcp_content_cache_corrupt_pages_total', 2],
  ['dwcp_content_cache_evicted_pages_total', 9],
  ['dwcp_content_cache_write_errors_total', 8],
  ['dwcp_engine_lock_seconds_total', 1.5],
  ['dwcp_migrations_running{side="source"}', 1],
  ['dwcp_migrations_running{side="destination"}', 0],
  ['dwcp_migration_round{migration="m1",guest="vm1"}', 2],
  ['dwcp_migration_remaining_bytes{migration="m1",guest="vm1"}', 4096],
  ['dwcp_migration_dirty_bytes_per_second{migration="m1",guest="vm1"}', 99.5],
  ['dwcp_migration_goodput_bytes_per_second{migration="m1",guest="vm1"}', 12.5],
  ['dwcp_migrations_finished_total{side="source",outcome="completed"}', 1],
  ['dwcp_migration_stopped_seconds_sum', 0.0415],
  ['dwcp_migration_stopped_seconds_count', 1],
  ['dwcp_link_changes_total{peer="b",change="peerUp"}', 2],
  ['dwcp_faults_total{code="ERR_DWCP_CORRUPT"}', 2],
  ['dwcp_flag_on{flag="encoding-v3",rollout="none"}', 1],
  ['dwcp_flag_on{flag="direct-memory",rollout="none"}', 1],
  ['dwcp_flag_on{flag="prediction",rollout="none"}', 1],
  ['dwcp_flag_on{flag="pbft",rollout="none"}', 1],
  ['dwcp_anomalies_total{peer="b",signal="move_ms_per_gib",direction="worse"}', 0],
  ['dwcp_anomalies_total{peer="b",signal="stopped_ms",direction="worse"}', 0],
];

test("the metrics endpoint exports exactly the expected series, with the node's values", async () => {
  const node = new FakeNode();
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  try {
    const completed = { ...STATUS, phase: 'completed', receipt: RECEIPT } as const;
    node.events$.next({ type: 'migration', status: completed });
    // A repeated completion event must count as one migration.
    node.events$.next({ type: 'migration', status: completed });
    node.events$.next({ type: 'peerUp', peer: 'b', detail: '' });
    // The same change is reported three times: in force, agreed, and again with the time it took
    // effect.
    for (const change of [
      { ...MODE_CHANGE, outcome: 'inForce' },
      MODE_CHANGE,
      MODE_CHANGE,
    ] as const) {
      node.events$.next({ type: 'linkMode', peer: 'b', change });
    }
    for (const message of ['one', 'two']) {
      node.events$.next({ type: 'fault', error: new DwcpError('ERR_DWCP_CORRUPT', message) });
    }
    // An earlier scrape must not add to the counters.
    await scrape(server.port);
    const { series } = await scrape(server.port);
    for (const [name, value] of EXPECTED) assert.equal(series.get(name), value, name);
    const known = new Set(EXPECTED.map(([name]) => name));
    const others = [...series.keys()].filter(
      (name) => !known.has(name) && !name.startsWith('dwcp_migration_stopped_seconds_bucket'),
    );
    assert.deepEqual(others, []);
  } finally {
    await server.close();
  }
});

test('a removed VM and a finished migration leave no stale series', async () => {
  const node = new FakeNode();
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  try {
    await scrape(server.port);
    node.guestList = [];
    node.migrationList = [{ ...STATUS, phase: 'completed' }];
    const names = [...(await scrape(server.port)).series.keys()];
    assert.deepEqual(
      names.filter((name) => name.includes('vm1')),
      [],
    );
  } finally {
    await server.close();
  }
});

test('a node without a content cache exports no content cache metrics', async () => {
  const node = new FakeNode();
  node.cache = null;
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  try {
    const names = [...(await scrape(server.port)).series.keys()];
    assert.ok(!names.some((name) => name.includes('content_cache')));
  } finally {
    await server.close();
  }
});

test('/health lists the node and its peers, and a port in use fails with ERR_DWCP_LISTEN', async () => {
  const node = new FakeNode();
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  try {
    const response = await fetch(`http://127.0.0.1:${server.port}/health`);
    assert.deepEqual(await response.json(), { ok: true, node: 'a', guests: 1, peers: { b: true } });
    await assert.rejects(
      startMetricsServer(node, { host: '127.0.0.1', port: server.port }),
      (error) => error instanceof DwcpError && error.code === 'ERR_DWCP_LISTEN',
    );
  } finally {
    await server.close();
  }
});

test('a server that waits for its address serves it once it is free', async (t) => {
  const node = new FakeNode();
  const first = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  const listen = { host: '127.0.0.1', port: first.port };
  const second = await startMetricsServer(node, listen, { waitsForAddress: true }).finally(
    first.close,
  );
  t.after(() => second.close());
  const isServed = () =>
    fetch(`http://127.0.0.1:${second.port}/health`).then(
      ({ ok }) => ok,
      () => false,
    );
  await until(isServed, 'the second server answers');
});

test('metrics report proven and suspected Byzantine hosts, a stuck cluster and a running migration plan', async (t) => {
  const node = new FakeNode();
  const voters = [...'abcdefg'];
  // The series is derived from the problem's text, so take that text from the real engine.
  const { problem } = pbftStatus({
    group: 'owners',
    self: 'a',
    voters,
    status: { stuckReason: 'no primary' } as PbftStatus,
    missingVoters: [],
    waitingProposalCount: 1,
    isOwnKeyUnknown: false,
    haltReason: null,
  });
  const cluster = {
    identity: 'ab'.repeat(16),
    upgradeWaitsFor: [],
    disagreeing: ['b', 'c'],
    isOutvoted: true,
    problem: null,
  };
  node.groupView = { ...node.groupView, voters, consensus: CONSENSUS, cluster, problem };
  node.placement.plans = () => [{ ...PLAN, state: 'running' }];
  node.maintenance.failoverSuspension = () => ({
    isOrdered: true,
    by: null,
    sinceMs: 1,
    awayHosts: [],
    armedHosts: [],
  });
  Object.assign(node, { failingFenceAgents: () => ['b', 'c'] });
  Object.assign(node, { waitingVms: () => [{ vm: 'db', waitsFor: 'it crashed on b' }] });
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  t.after(() => server.close());
  const { series } = await scrape(server.port);
  const expected = {
    dwcp_group_stuck: 1,
    dwcp_vms_waiting: 1,
    dwcp_failover_suspended: 1,
    'dwcp_vm_problem{guest="db",cause="waiting"}': 1,
    dwcp_fence_agents_failing: 2,
    dwcp_group_state_mismatches: 2,
    dwcp_group_outvoted: 1,
    dwcp_group_tolerated_liars: 2,
    dwcp_group_convicted_voters: 1,
    'dwcp_host_convicted{host="b"}': 0,
    'dwcp_host_convicted{host="c"}': 1,
    'dwcp_host_suspicion{host="b"}': 1.5,
    'dwcp_host_quarantined{host="c"}': 1,
    'dwcp_plan_moves{plan="p1",state="moved"}': 1,
    'dwcp_plan_left_vms{plan="p1",goal="evacuate"}': undefined,
  };
  for (const [name, value] of Object.entries(expected)) assert.equal(series.get(name), value, name);
});

test('the VM epoch metric is exported only for running and paused VMs', async (t) => {
  const node = new FakeNode();
  const states = ['running', 'paused', 'fenced', 'incoming', 'outcomeUnknown'] as const;
  const guest = node.guestList[0] ?? assert.fail();
  node.guestList = states.map((state) => ({ ...guest, name: state, state }));
  const server = await startMetricsServer(node, { host: '127.0.0.1', port: 0 });
  t.after(() => server.close());
  const { series } = await scrape(server.port);
  const owners = states.filter((state) => series.has(`dwcp_guest_epoch{guest="${state}"}`));
  assert.deepEqual(owners, ['running', 'paused']);
});
