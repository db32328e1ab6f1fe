import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { GuestStatus } from '../../src/api.ts';
import { type DemoOptions, runDemo } from '../../src/cli/demo/scenario.ts';
import type { DemoClient } from '../../src/lab/cluster.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { FakeNode } from '../agent/fake-node.ts';
import { RECEIPT } from '../agent/samples.ts';

const OPTIONS: DemoOptions = {
  guest: 'memory',
  memoryBytes: 1 << 30,
  dirtyBytesPerSec: 1e6,
  mode: 'datacenter',
  profile: 'v3',
  guestOptions: {},
  watch: null,
  report: () => {},
  onProgress: () => {},
  ownerApplyTimeoutMs: 200,
};

/** Three fake agents that migrate a guest on request. `keep` and `freeze` make them misbehave. */
function clusterOf({
  keep = false,
  freeze = false,
  verified = true as boolean | null,
  log = 'b',
} = {}) {
  let hasMigrated = false;
  let operations = 100;
  const [base] = new FakeNode().guestList;
  assert.ok(base?.workload);
  const workload = base.workload;
  const guest = (epoch: number): GuestStatus => {
    operations += freeze && hasMigrated ? 0 : 10;
    return { ...base, name: 'demo', epoch, workload: { ...workload, operations } };
  };
  const clientOf = (id: string): DemoClient => ({
    status: async () => ({
      node: id,
      controlPort: 1,
      bulkPort: 2,
      uptimeMs: 3,
      guests: [],
      peers: new FakeNode().peerList,
      group: new FakeNode().groupView,
      contentCache: null,
      waitingMoves: 0,
      heldMigrations: [],
      overriddenSettings: [],
      vmProblems: [],
      survival: [],
      suspension: null,
      warnings: [],
      health: { hasQuorum: true, isReady: true, problems: [], warnings: [] },
      dirtyTracking: 'rehash',
      owners: [
        { vm: 'demo', owner: hasMigrated ? log : 'a', epoch: hasMigrated ? 2 : 1, movingTo: null },
      ],
    }),
    guests: async () => {
      if (id === 'a' && (!hasMigrated || keep)) return [guest(1)];
      return id === 'b' && hasMigrated ? [guest(2)] : [];
    },
    startGuest: async () => guest(1),
    migrate: async () => {
      hasMigrated = true;
      return { ...RECEIPT, verified, postcopy: verified === null };
    },
  });
  return { clients: new Map(['a', 'b', 'c'].map((id) => [id, clientOf(id)])) };
}

// The scenario sleeps for whole seconds, and each test has a fake cluster of its own.
describe('the demo scenario', { concurrency: true }, () => {
  test('the JSON result has exactly the keys that scripts depend on', async () => {
    const document = await runDemo(clusterOf(), OPTIONS);
    assert.deepEqual(document, {
      guest: 'memory',
      mode: 'datacenter',
      memoryBytes: 1 << 30,
      rounds: 3,
      totalMs: 1234.5,
      downtimeMs: 12.5,
      wireBytes: 5000,
      rawBytes: 4096,
      goodputBytesPerSec: 3318,
      pages: { zero: 7, duplicate: 2, delta: 3, compressed: 4, raw: 1 },
      workload: {
        operationsBefore: 120,
        operationsAfter: 140,
        longestGapMs: 12.5,
        invariantHeld: true,
      },
      transport: 'rdma',
      transportFallback: null,
      memory: 'stream',
      memoryReason: 'its RAM is private to QEMU',
      rdma: {
        streams: 3,
        workRequests: 100,
        doorbells: 40,
        completions: 13,
        arrivals: 25,
        writtenBytes: 1 << 20,
        copiedBytes: 4096,
        fallbacks: 1,
        directStreams: 2,
        directRequests: 50,
        directBytes: 1 << 19,
        directChunks: 5,
        directLandedBytes: 1 << 18,
        directRefusedPages: 6,
        regionCopiedBytes: 8192,
        pathsHeld: 4,
        pathsGone: 3,
        directFallback: 'too much would be pinned',
      },
      owner: { before: 'a', after: 'b', epoch: 2 },
      verified: true,
      unverifiedReason: null,
      postcopy: false,
      disks: [
        {
          name: 'vda',
          sizeBytes: 8192,
          usedBytes: 4096,
          file: '/images/vda.raw',
          wireBytes: 512,
          verified: true,
        },
      ],
      back: null,
    });
  });

  test('a VM that arrived different, and so is paused, is reported as such', async () => {
    const cluster = clusterOf();
    const [a, b] = [cluster.clients.get('a'), cluster.clients.get('b')];
    assert.ok(a && b);
    a.migrate = async () => ({ ...RECEIPT, verified: false, differentPages: 1 });
    b.guests = async () => [];
    await assert.rejects(runDemo(cluster, OPTIONS), { code: 'ERR_DWCP_ARRIVED_DIFFERENT' });
  });

  test("the VM is started only after all agents know a leader, even if an agent's status call times out", async () => {
    const cluster = clusterOf();
    const [a, c] = [cluster.clients.get('a'), cluster.clients.get('c')];
    assert.ok(a && c);
    const answers = ['late', 'no leader', 'leader'];
    const { status } = c;
    c.status = async () => {
      const answer = answers.shift();
      if (answer === 'late') throw new DwcpError('ERR_DWCP_TIMEOUT', 'it did not answer in time');
      const told = await status();
      return answer === 'no leader' ? { ...told, group: { ...told.group, leader: null } } : told;
    };
    const { startGuest } = a;
    a.startGuest = (...args) => {
      assert.deepEqual(answers, [], 'it was started too early');
      return startGuest(...args);
    };
    assert.equal((await runDemo(cluster, OPTIONS)).verified, true);
  });

  test('a VM that runs on two hosts fails the demo', async () => {
    await assert.rejects(
      runDemo(clusterOf({ keep: true }), OPTIONS),
      (error) => error instanceof DwcpError && /but runs on: a, b/.test(error.message),
    );
  });

  test('a VM that makes no progress after its migration fails the demo', async () => {
    await assert.rejects(
      runDemo(clusterOf({ freeze: true }), OPTIONS),
      (error) => error instanceof DwcpError && error.code === 'ERR_DWCP_GUEST_FAILED',
    );
  });

  test('an unverified migration is never reported as verified', async () => {
    const document = await runDemo(clusterOf({ verified: null }), OPTIONS);
    assert.deepEqual([document.verified, document.postcopy], [false, true]);
  });

  test('a VM that runs on a host other than its logged owner fails the demo', async () => {
    await assert.rejects(
      runDemo(clusterOf({ log: 'a' }), OPTIONS),
      (error) =>
        error instanceof DwcpError && /the cluster lists its owner as a/.test(error.message),
    );
  });
});
