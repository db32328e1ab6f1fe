/** Two real agents migrate a real guest slowly, while the test scrapes their metrics. */
import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { pino } from 'pino';
import { type RunningAgent, runAgent } from '../../src/agent/agent.ts';
import type { AgentConfig } from '../../src/agent/config.ts';
import { agentConfigSchema } from '../../src/agent/config-schema.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { memoryGuest, startNode } from '../../src/index.ts';
import { until } from '../util/until.ts';
import { type Scrape, scrape } from './scrape.ts';

const MEMORY_BYTES = 64 * 2 ** 20;
const DIRTY_BYTES_PER_SEC = 4 * 2 ** 20;
/**
 * A bandwidth limit that keeps the migration in its first round until the test has seen it running.
 */
const HELD_BYTES_PER_SEC = 8 * 2 ** 20;
const LINK_BYTES_PER_SEC = 40 * 2 ** 20;
const LOOPBACK = { host: '127.0.0.1', port: 0 };

const directory = mkdtempSync(join(tmpdir(), 'dwcp-metrics-'));
const agents: RunningAgent[] = [];
/** Every scrape in order. `a` is the source and `b` the destination. */
const seen: { readonly a: Scrape; readonly b: Scrape }[] = [];
/**
 * A fault-free migration leaves these at zero. The tests of native links and of anomalies cover
 * them.
 */
const FAULTS: ReadonlySet<string> = new Set([
  'dwcp_link_reinjected_chunks_total',
  'dwcp_link_corrupt_chunks_total',
  'dwcp_link_forged_frames_total',
  'dwcp_link_replayed_frames_total',
  'dwcp_anomalies_total',
]);
/**
 * These series need PBFT, damaged state, a plan, a crash, failover, a saturated link or a warm cache.
 * `metrics.test.ts` covers them.
 */
const ELSEWHERE =
  /^dwcp_(?:group_(?:stuck|tolerated|convicted|outvoted|state_)|host_(?:convicted|suspicion|quarantined)|plan_|vms_waiting|vm_problem|vm_survives|failover_suspended|fence_agents|hosts_short_of_space|link_forecast_|content_cache_)/;
/**
 * Series that the dashboards omit, like the RDMA ones, because they only help to inspect a single
 * agent.
 */
const NOT_SHOWN = [
  ...['dwcp_guest_operations', 'dwcp_link_encryption', 'dwcp_link_mode_pinned'],
  'dwcp_engine_lock_seconds_total',
  ...['dwcp_link_max_bandwidth_bytes_per_second', 'dwcp_link_changes_total'],
  ...[
    'dwcp_link_mode_changes_total',
    'dwcp_content_cache_pages',
    'dwcp_content_cache_evicted_pages_total',
  ],
];

before(async () => {
  const authority = await createAuthority();
  const secretFile = join(directory, 'secret');
  writeFileSync(secretFile, 'ab'.repeat(32), { mode: 0o600 });
  const start = async (id: string, peer: AgentConfig['peers'][number]) => {
    const identity = saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
    const config = agentConfigSchema.parse({
      id,
      listen: LOOPBACK,
      peers: [peer],
      group: { electionMs: 1000 },
      dataDir: join(directory, id, 'data'),
      identity,
      admin: { listen: LOOPBACK },
      metrics: { listen: LOOPBACK },
      link: { mode: 'datacenter', streams: 2, chunkBytes: 2 ** 20 },
      migrations: { resumeGraceMs: 0 },
      cache: id === 'a' ? { dir: join(directory, 'cache'), maxBytes: 2 ** 20, secretFile } : null,
    });
    const makeGuest = () => assert.fail('no guest was asked for over the admin service');
    const agent = await runAgent(config, {
      startNode,
      makeGuest,
      logger: pino({ level: 'silent' }),
    });
    agents.push(agent);
    return agent;
  };
  // The host with the lower id dials, so b never uses this address for a.
  const { node } = await start('b', { id: 'a', address: { host: '127.0.0.1', port: 1 } });
  await start('a', { id: 'b', address: { host: '127.0.0.1', port: node.address.controlPort } });
});

after(async () => {
  const guests = agents.flatMap(({ node }) => node.guests().map(({ pid }) => pid));
  for (const agent of agents) await agent.stop();
  for (const pid of guests) process.kill(pid, 'SIGKILL');
  rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 50 });
});

function agent(id: 'a' | 'b'): RunningAgent {
  const found = agents.find(({ node }) => node.id === id);
  assert.ok(found !== undefined);
  return found;
}

async function scrapeBoth(): Promise<{ readonly a: Scrape; readonly b: Scrape }> {
  const [a, b] = await Promise.all([
    scrape(agent('a').metricsPort),
    scrape(agent('b').metricsPort),
  ]);
  seen.push({ a, b });
  return { a, b };
}

async function scrapeUntil(holds: (now: { a: Scrape; b: Scrape }) => boolean, what: string) {
  const scrapeOnce = async () => {
    const now = await scrapeBoth();
    return holds(now) && now;
  };
  return await until(scrapeOnce, what, { everyMs: 50, seen: () => seen.at(-1) });
}

/** All values that a series had, in order. */
function values(side: 'a' | 'b', name: string): readonly number[] {
  return seen.flatMap((each) => each[side].series.get(name) ?? []);
}

test('link metrics report the connection, its stream count and its mode', async () => {
  const up = 'dwcp_link_connected{peer="b"}';
  await scrapeUntil(({ a, b }) => {
    return a.series.get(up) === 1 && b.series.get('dwcp_link_streams{peer="a"}') === 2;
  }, 'a link with its streams');
  const { a } = await scrapeBoth();
  assert.equal(a.series.get('dwcp_link_mode{peer="b",mode="datacenter"}'), 1);
  assert.equal(a.series.get('dwcp_link_changes_total{peer="b",change="peerUp"}'), 1);
});

test('metrics on the source and the destination track a migration from start to finish', async () => {
  const { node } = agent('a');
  await scrapeUntil(({ a }) => a.series.get('dwcp_group_has_leader') === 1, 'a leader');
  const options = { memoryBytes: MEMORY_BYTES, dirtyBytesPerSec: DIRTY_BYTES_PER_SEC };
  const guest = await node.adopt(memoryGuest({ name: 'vm', ...options }));
  await scrapeUntil(
    ({ a }) => (a.series.get('dwcp_guest_operations{guest="vm"}') ?? 0) > 0,
    'a guest that works',
  );
  const epochBefore = values('a', 'dwcp_guest_epoch{guest="vm"}').at(-1) ?? Number.NaN;
  const session = node.migrate(guest, { to: 'b', maxBandwidth: HELD_BYTES_PER_SEC });
  let isOver = false;
  const receipt = session.done.finally(() => {
    isOver = true;
  });
  const of = (name: string) => `${name}{migration="${session.id}",guest="vm"}`;
  const remaining = () => values('a', of('dwcp_migration_remaining_bytes'));
  await scrapeUntil(() => new Set(remaining()).size > 3, 'remaining bytes that shrink');
  await node.setMigrationBandwidth(session.id, LINK_BYTES_PER_SEC);
  await scrapeUntil(() => isOver, 'the end of the move');
  assert.equal((await receipt).verified, true);

  assert.ok(values('a', 'dwcp_migrations_running{side="source"}').includes(1));
  assert.ok(values('b', 'dwcp_migrations_running{side="destination"}').includes(1));
  assert.ok(Math.max(...remaining()) <= 2 * MEMORY_BYTES);
  // The bounds only catch a wrong unit, because a stall can skew a sampled rate in either
  // direction.
  const rates = values('a', of('dwcp_migration_goodput_bytes_per_second')).filter(
    (rate) => rate > 0,
  );
  assert.ok(Math.max(...rates) > LINK_BYTES_PER_SEC / 100, `goodput ${rates.join(' ')}`);
  assert.ok(Math.min(...rates) < LINK_BYTES_PER_SEC * 4, `goodput ${rates.join(' ')}`);
  const dirty = Math.max(...values('a', of('dwcp_migration_dirty_bytes_per_second')));
  assert.ok(dirty > DIRTY_BYTES_PER_SEC / 100, `dirty ${dirty}`);
  assert.ok(Math.max(...values('a', of('dwcp_migration_round'))) >= 1);
  const limit = 'dwcp_link_max_bandwidth_bytes_per_second{peer="b"}';
  assert.ok(values('a', limit).includes(HELD_BYTES_PER_SEC), values('a', limit).join(' '));

  const { a, b } = await scrapeUntil(
    (now) =>
      now.b.series.get('dwcp_migrations_running{side="destination"}') === 0 &&
      (now.b.series.get('dwcp_guest_longest_gap_seconds{guest="vm"}') ?? 0) > 0,
    'the end at the destination, and a report of the workload there',
  );
  for (const name of ['dwcp_guests{state="running"}', 'dwcp_migration_stopped_seconds_count']) {
    assert.equal((a.series.get(name) ?? 0) + (b.series.get(name) ?? 0), 1, name);
  }
  assert.equal(
    a.series.get('dwcp_migrations_finished_total{side="source",outcome="completed"}'),
    1,
  );
  const done = 'dwcp_migrations_finished_total{side="destination",outcome="completed"}';
  assert.equal(b.series.get(done), 1);
  assert.equal(b.series.get('dwcp_guest_memory_bytes{guest="vm"}'), MEMORY_BYTES);
  assert.equal(b.series.get('dwcp_guest_epoch{guest="vm"}'), epochBefore + 1);
  const sent = a.series.get('dwcp_link_sent_bytes_total{peer="b"}') ?? 0;
  assert.ok(sent > MEMORY_BYTES / 2, `sent ${sent}`);
  assert.ok((b.series.get('dwcp_link_received_bytes_total{peer="a"}') ?? 0) > MEMORY_BYTES / 2);
  assert.equal(
    a.series.has(of('dwcp_migration_round')),
    false,
    'an ended migration is not exported',
  );
});

test('alerts and dashboards use only exported metrics, and cover all of them except a known list', () => {
  const during = seen.find(({ a }) => a.series.get('dwcp_migrations_running{side="source"}') === 1);
  assert.ok(during !== undefined);
  const { declared } = during.a;
  const directory = new URL('../../../monitoring/', import.meta.url);
  const boards = readdirSync(new URL('dashboards', directory)).map((name) => `dashboards/${name}`);
  const texts = ['alerts.yml', ...boards].map((name) =>
    readFileSync(new URL(name, directory), 'utf8'),
  );
  const named = new Set(
    texts
      .join('\n')
      .replaceAll('_bucket{', '{')
      .match(/\bdwcp_\w+/g),
  );
  const unknown = [...named].filter((name) => !declared.has(name));
  assert.deepEqual(unknown, [], 'no agent has these');
  const unshown = [...declared].filter(
    (name) => !named.has(name) && !name.startsWith('dwcp_link_rdma_'),
  );
  assert.deepEqual(unshown.sort(), NOT_SHOWN.toSorted(), 'nobody shows these');
});

test('a link mode change is counted on both hosts', async () => {
  await agent('a').node.setLinkMode('b', 'internet');
  const changes = (peer: string) =>
    `dwcp_link_mode_changes_total{peer="${peer}",to="internet",outcome="agreed"}`;
  await scrapeUntil(
    (now) => now.a.series.get(changes('b')) === 1 && now.b.series.get(changes('a')) === 1,
    changes('b'),
  );
  // A mode change is counted when both hosts agree on it, but takes effect later.
  const mode = 'dwcp_link_mode{peer="b",mode="internet"}';
  await scrapeUntil(({ a }) => a.series.get(mode) === 1, mode);
});

test('a VM that dies is counted as a fault with its error code', async () => {
  const [guest] = agent('b').node.guests();
  assert.ok(guest !== undefined);
  process.kill(guest.pid, 'SIGKILL');
  const fault = 'dwcp_faults_total{code="ERR_DWCP_GUEST_FAILED"}';
  await scrapeUntil(({ b }) => b.series.get(fault) === 1, fault);
  assert.equal(values('b', 'dwcp_guests{state="running"}').at(-1), 0);
});

test('a broken link is reported as disconnected, with its error code', async () => {
  await agent('b').stop();
  const why = 'dwcp_link_problem{peer="b",code="ERR_DWCP_PEER_UNREACHABLE"}';
  const last = seen.at(-1)?.b;
  assert.ok(last !== undefined);
  const isDown = async (): Promise<boolean> => {
    const a = await scrape(agent('a').metricsPort);
    seen.push({ a, b: last });
    // A link that loses its streams first reports a problem while it is still connected.
    return a.series.get(why) === 1 && a.series.get('dwcp_link_connected{peer="b"}') === 0;
  };
  await until(isDown, why, { everyMs: 50, seen: () => seen.at(-1) });
  assert.equal(values('a', 'dwcp_link_changes_total{peer="b",change="peerDown"}').at(-1), 1);
});

test('every declared metric had a nonzero value in the preceding tests, apart from known exceptions', () => {
  const produced = new Set<string>();
  const declared = new Set<string>();
  for (const each of seen.flatMap(({ a, b }) => [a, b])) {
    for (const name of each.declared) declared.add(name);
    for (const [name, value] of each.series) {
      const base = name.replace(/\{.*$/, '').replace(/_(?:bucket|sum|count)$/, '');
      // RDMA series stay at zero here: either there is no RDMA device, or loopback is not one of
      // its addresses.
      const isRdma = base.startsWith('dwcp_link_rdma_');
      if (value !== 0 || isRdma || FAULTS.has(base)) produced.add(base);
    }
  }
  assert.ok(declared.size >= 19, `${declared.size} series`);
  assert.deepEqual(
    [...declared].filter((name) => !produced.has(name) && !ELSEWHERE.test(name)),
    [],
  );
});
