/**
 * What scripts have relied on since release 3fe6deb: arguments, JSON output, exit statuses and HTTP
 * routes.
 */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { anyError, until } from '../util/until.ts';
import { codeOf } from './admin.ts';
import { Group, HOSTS, type Reply } from './group.ts';
import { assertLike, type Example } from './shape.ts';

const OWNER = { vm: '', owner: '', epoch: 0, movingTo: null };
const GUEST = {
  name: '',
  kind: '',
  state: '',
  memoryBytes: 0,
  pid: 0,
  migrationId: null,
  epoch: 0,
  workload: null,
};
const PROGRESS = {
  migrationId: '',
  phase: '',
  round: 0,
  totalBytes: 0,
  zeroPages: 0,
  rawPages: 0,
  rawBytes: 0,
  wireBytes: 0,
  ackedBytes: 0,
  remainingBytes: 0,
  dirtyBytesPerSec: 0,
  goodputBytesPerSec: 0,
  reason: '',
  maxBandwidth: 0,
  etaMs: null,
};
const RECEIPT = {
  migrationId: '',
  guest: '',
  from: '',
  to: '',
  rounds: 0,
  steps: [''],
  postcopy: false,
  totalMs: 0,
  stoppedMs: 0,
  wireBytes: 0,
  rawBytes: 0,
  zeroPages: 0,
  duplicatePages: 0,
  deltaPages: 0,
  compressedPages: 0,
  rawPages: 0,
  comparedPages: 0,
  differentPages: 0,
  cuts: 0,
  restarts: 0,
  heldPages: 0,
  indexedBytes: 0,
  referencedBytes: 0,
  transport: '',
  transportFallback: null,
  verified: true,
};
const PEER = {
  id: '',
  connected: true,
  streams: 0,
  mode: '',
  modePolicy: '',
  modeChange: null,
  encryption: '',
  transport: null,
  transportFallback: null,
  congestionControl: null,
  maxBandwidth: 0,
  problem: null,
  wireBytesSent: 0,
  wireBytesReceived: 0,
  chunksReinjected: 0,
  chunksCorrupt: 0,
  framesForged: 0,
  framesReplayed: 0,
};
const STATUS = {
  node: '',
  controlPort: 0,
  bulkPort: 0,
  uptimeMs: 0,
  dirtyTracking: '',
  warnings: [''],
  guests: [GUEST],
  owners: [OWNER],
  peers: [PEER],
  contentCache: { pages: 0, bytes: 0 },
  group: {
    voters: [''],
    leader: '',
    term: 0,
    commitIndex: 0,
    appliedIndex: 0,
    problem: null,
  },
};

let group: Group;
before(async () => {
  group = await Group.onSaved('group.tar.gz');
  await Promise.all(HOSTS.map((host) => group.start(host)));
  await group.gathered();
  await group.guest('host-a', 'vm');
});
after(() => group.close());

function assertDone({ status, stderr, documents }: Reply, example: Example): void {
  assert.equal(status, 0, stderr);
  assertLike(documents.at(-1), example);
}

function assertFailed({ status, stderr, documents }: Reply, code: string, wanted = 1): void {
  const { error } = documents.at(-1) as { readonly error: { readonly code: string } };
  assertLike(error, { code: '', message: '', hint: null });
  assert.deepEqual([error.code, status], [code, wanted], stderr);
  assert.ok(stderr.includes(`error ${code}: `), stderr);
}

test('status and vm list keep the JSON format of the earlier release', async () => {
  // The leader is null during an election.
  const status = await until(async () => {
    const reply = await group.ask('host-a', 'status');
    const document = reply.documents.at(-1) as { group?: { leader: unknown } } | undefined;
    return document?.group?.leader === null ? null : reply;
  }, 'host-a knows a leader');
  assertDone(status, STATUS);
  assertDone(await group.ask('host-a', 'vm', 'list'), [{ ...GUEST, owner: OWNER, error: null }]);
});

test("migrate accepts the earlier release's flags, and prints progress and then the receipt", async () => {
  const reply = await group.ask(
    ...(['host-a', 'migrate', 'vm', '--to', 'host-b', '--max-downtime', '3000'] as const),
    ...['--max-downtime-ceiling', '4000', '--throttle', '0', '--max-bandwidth', '400MiB/s'],
    ...['--verify', 'strict', '--profile', 'v3'],
  );
  assertDone(reply, { receipt: RECEIPT });
  assertLike(reply.documents[0], { progress: PROGRESS });
  const listed = { ...PROGRESS, guest: '', from: '', to: '', side: '', error: null, receipt: null };
  assertDone(await group.ask('host-b', 'migrations'), [listed]);
});

test('a running migration can be limited and cancelled, and migrate then fails with ERR_DWCP_CANCELLED', async () => {
  await group.guest('host-a', 'slow', { memoryBytes: 64 * 2 ** 20 });
  const args = ['migrate', 'slow', '--to', 'host-c', '--max-bandwidth', '1MiB/s'] as const;
  const migration = group.ask('host-a', ...args);
  const id = await until(async () => {
    const { documents } = await group.ask('host-a', 'migrations');
    const migrations = documents[0] as { guest: string; phase: string; migrationId: string }[];
    const found = migrations.find(({ guest, phase }) => guest === 'slow' && phase === 'precopy');
    return found?.migrationId ?? null;
  }, 'the move runs');
  const limited = await group.ask('host-a', 'limit', id, '--max-bandwidth', '2MiB/s');
  assertDone(limited, { migrationId: id, maxBandwidth: 2 ** 21 });
  const cancelled = await group.ask('host-a', 'cancel', id);
  assert.deepEqual(cancelled.documents, [{ migrationId: id, cancelled: true }]);
  assertFailed(await migration, 'ERR_DWCP_CANCELLED');
});

test('the mode and limit commands force a link mode, restore auto mode and set a bandwidth limit', async () => {
  const answers = [
    await group.ask('host-a', 'mode', 'host-c', '--force', 'hybrid'),
    await group.ask('host-a', 'mode', 'host-b', '--auto'),
    await group.ask('host-a', 'limit', '--peer', 'host-b', '--max-bandwidth', '1Gbit/s'),
  ];
  assert.deepEqual(
    answers.map(({ documents }) => documents[0]),
    [
      { peer: 'host-c', policy: 'hybrid' },
      { peer: 'host-b', policy: 'auto' },
      { peer: 'host-b', maxBandwidth: 125_000_000 },
    ],
  );
});

test('failures keep their codes and exit statuses', async () => {
  const nobody = join(group.directory, 'nobody.qmp');
  const asked: readonly (readonly [Promise<Reply>, string, number?])[] = [
    [group.ask('host-a', 'migrate', 'nosuch', '--to', 'host-b'), 'ERR_DWCP_GUEST_UNKNOWN'],
    [group.ask('host-a', 'cancel', 'nosuch'), 'ERR_DWCP_MIGRATION_UNKNOWN'],
    [group.ask('host-a', 'mode', 'nosuch', '--auto'), 'ERR_DWCP_PEER_UNKNOWN'],
    [group.ask('host-a', 'vm', 'adopt', 'q', '--qmp', nobody), 'ERR_DWCP_GUEST_UNKNOWN'],
    [group.dwcp('migrate', 'slow'), 'ERR_DWCP_USAGE', 2],
    [group.dwcp('nosuch'), 'ERR_DWCP_USAGE', 2],
    [group.dwcp('agent', '--config', 'nosuch.yaml'), 'ERR_DWCP_CONFIG'],
  ];
  for (const [reply, code, status] of asked) assertFailed(await reply, code, status);
});

test('a client built from the old admin.proto reads the status, migrates a VM and reads an error code', async (context) => {
  const admin = group.admin('host-b');
  context.after(() => admin.close());
  assertLike(await admin.ask('Status'), { node: '', control_port: 0, group: { voters: [''] } });
  await admin.ask('SetMaxBandwidth', { peer: 'host-c', bytes_per_sec: 5e8 });
  const request = { guest: 'vm', to: 'host-c', max_downtime_ms: 3000, verify: 'after' };
  const events = await admin.all('Migrate', request);
  assert.deepEqual([events[0]?.['event'], events.at(-1)?.['event']], ['progress', 'receipt']);
  assertLike(events.at(-1)?.['receipt'], { verified: true, migration_id: '' });
  await assert.rejects(admin.ask('Cancel', { migration_id: 'nosuch' }), (error) => {
    return codeOf(error) === 'ERR_DWCP_MIGRATION_UNKNOWN';
  });
});

test('/health keeps its format, and /metrics keeps the series that alerts use', async () => {
  const at = `http://127.0.0.1:${group.port('host-a', 'metrics')}`;
  const health = await (await fetch(`${at}/health`)).json();
  assertLike(health, { ok: true, node: '', guests: 0, peers: { 'host-b': true, 'host-c': true } });
  const text = await (await fetch(`${at}/metrics`)).text();
  const series = [
    ...['dwcp_group_has_leader', 'dwcp_link_connected', 'dwcp_link_problem', 'dwcp_guests'],
    ...['dwcp_migrations_finished_total', 'dwcp_migration_stopped_seconds', 'dwcp_faults_total'],
    ...[
      'dwcp_link_corrupt_chunks_total',
      'dwcp_link_forged_frames_total',
      'dwcp_link_replayed_frames_total',
    ],
  ];
  assert.deepEqual(
    series.filter((name) => !text.includes(`# TYPE ${name} `)),
    [],
  );
});

test('an agent survives SIGHUP, and exits with 0 on stop while its VMs keep running', async () => {
  group.signal('host-c', 'SIGHUP');
  const guests = async () => (await group.ask('host-c', 'vm', 'list')).documents[0];
  const running = (await guests()) as readonly { readonly name: string; readonly pid: number }[];
  assert.deepEqual(
    running.map(({ name }) => name),
    ['vm'],
  );
  assert.equal(await group.stop('host-c'), 0);
  assertLike(await group.start('host-c'), {
    type: 'ready',
    node: '',
    controlPort: 0,
    bulkPort: 0,
    adminPort: 0,
    metricsPort: 0,
  });
  assertLike(await guests(), [{ name: 'vm', pid: running[0]?.pid ?? 0 }]);
});

test('vm claim --host-is-fenced takes over the VM of a stopped host', async () => {
  await group.stop('host-a');
  const claim = async (): Promise<unknown> => {
    const reply = await group.ask('host-b', 'vm', 'claim', 'slow', '--host-is-fenced');
    assert.equal(reply.status, 0, reply.stderr);
    return reply.documents[0];
  };
  // The election that follows the stop can outlast a claim.
  const claimed = await until(claim, 'the claim', { retriesOn: anyError });
  assertLike(claimed, { guest: '', claimed: true, epoch: 0, resumed: false });
});
