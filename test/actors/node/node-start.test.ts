/** Real nodes on this machine, with the cluster's log in files and links over TLS. */
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { createAuthority, issueNodeIdentity } from '../../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../../src/identity/files.ts';
import {
  type DwcpNode,
  memoryGuest,
  type StartNodeOptions,
  startNode,
} from '../../../src/index.ts';
import { NodeDisk } from '../../../src/storage/node-disk.ts';
import { DiskStorage } from '../../../src/storage/records.ts';
import { until } from '../../util/until.ts';

const MEMORY_BYTES = 4 * 2 ** 20;
let directory = '';
let options: StartNodeOptions;

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-start-'));
  const identity = saveNodeIdentity(
    join(directory, 'a'),
    await issueNodeIdentity(await createAuthority(), 'a'),
  );
  const listen = { host: '127.0.0.1', port: 0 };
  options = { id: 'a', listen, peers: [], dataDir: join(directory, 'data'), identity };
});

after(() => rmSync(directory, { recursive: true, force: true }));

async function endGuests(node: DwcpNode): Promise<void> {
  for (const { pid } of node.guests()) process.kill(pid, 'SIGKILL');
  await until(() => node.guests().length === 0, 'no guest is left');
}

test("a node's first election does not wait for the election timeout", async (t) => {
  const dataDir = join(directory, 'patient');
  const node = await startNode({ ...options, dataDir, group: { voters: [], electionMs: 60_000 } });
  t.after(() => node.stop());
  await until(() => node.group().leader !== null, 'it leads itself', { withinMs: 50_000 });
});

test("startNode refuses another host's certificate before it creates the data directory", async () => {
  const dataDir = join(directory, 'other');
  const message = /is the certificate of "a", not "b"/;
  const code = 'ERR_DWCP_IDENTITY';
  await assert.rejects(startNode({ ...options, id: 'b', dataDir }), { code, message });
  assert.ok(!existsSync(dataDir));
});

test('a node reports readiness and leader, owner and VM events, and after stop ends its events and refuses calls', async () => {
  const told: string[] = [];
  const node = await startNode({ ...options, dataDir: join(directory, 'ready') });
  node.events$.subscribe({
    next: (event) => {
      if (event.type === 'leader') told.push(`leader ${event.leader}`);
      if (event.type === 'owner') told.push(`owner ${event.owner?.owner}`);
      if (event.type === 'guest') told.push(`guest ${event.status?.state}`);
    },
    complete: () => told.push('end'),
  });
  try {
    await node.ready();
    assert.equal(node.group().leader, 'a');
    await until(() => told.includes('leader a'), 'the leader is told without a VM');
    await node.adopt(memoryGuest({ name: 'vm', memoryBytes: MEMORY_BYTES }));
    await until(() => told.includes('owner a'), 'the owner is told');
    assert.ok(told.includes('owner a') && told.includes('guest running'), told.join(', '));
    await endGuests(node);
    assert.ok(told.includes('guest undefined'), told.join(', '));
  } finally {
    await node.stop();
  }
  assert.equal(told.at(-1), 'end');
  await assert.rejects(node.cancel('m1'), { code: 'ERR_DWCP_CLOSED' });
});

test('calls that wait for a quorum fail when they time out or the node stops', async () => {
  const peers = [{ id: 'b', host: '127.0.0.1', port: 1 }];
  const node = await startNode({ ...options, peers, dataDir: join(directory, 'alone') });
  const guest = (name: string) => memoryGuest({ name, memoryBytes: MEMORY_BYTES });
  const given = node.adopt(guest('vm1'), { timeoutMs: 20 });
  await assert.rejects(given, { code: 'ERR_DWCP_TIMEOUT' });
  const open = assert.rejects(node.adopt(guest('vm2')), { code: 'ERR_DWCP_CLOSED' });
  const ready = assert.rejects(node.ready(), { code: 'ERR_DWCP_CLOSED' });
  await node.stop();
  await Promise.all([open, ready]);
});

test('a single-node cluster owns an adopted VM at once, and still owns it after a restart', async () => {
  const first = await startNode(options);
  await first.adopt(memoryGuest({ name: 'vm1', memoryBytes: MEMORY_BYTES }));
  const owner = { vm: 'vm1', owner: 'a', epoch: 1, movingTo: null };
  assert.deepEqual(first.owners(), [owner]);
  const { leader, problem, voters } = first.group();
  assert.deepEqual({ leader, problem, voters }, { leader: 'a', problem: null, voters: ['a'] });
  await first.stop();
  const second = await startNode(options);
  try {
    await until(() => second.owners().length === 1, 'the log is applied again');
    assert.deepEqual(second.owners(), [owner]);
    await until(() => second.group().term > 1, 'another term of the same log');
    await assert.rejects(second.adopt(memoryGuest({ name: 'vm1', memoryBytes: MEMORY_BYTES })), {
      code: 'ERR_DWCP_GUEST_STATE',
    });
  } finally {
    await endGuests(second);
    await second.stop();
  }
});

test('a node without a quorum names the missing hosts, and keeps its initial voters when its options change', async () => {
  const peers = [
    { id: 'b', host: '127.0.0.1', port: 1 },
    { id: 'c', host: '127.0.0.1', port: 1 },
  ];
  const lonely = { ...options, peers, dataDir: join(directory, 'lonely') };
  const node = await startNode(lonely);
  await until(() => (node.group().problem ?? '').includes('b'), 'the missing hosts are named');
  assert.equal(node.group().leader, null);
  assert.deepEqual(node.group().voters, ['a', 'b', 'c']);
  await node.stop();
  const again = await startNode({ ...lonely, group: { voters: ['a', 'b'] } });
  await until(() => (again.group().problem ?? '').includes('c'), 'its founders are remembered');
  assert.deepEqual(again.group().voters, ['a', 'b', 'c']);
  await again.stop();
});

test("a VM in a data directory that predates the cluster's log keeps running and is registered in the log", async () => {
  const dataDir = join(directory, 'earlier');
  const earlier = { ...options, dataDir };
  const first = await startNode(earlier);
  await first.adopt(memoryGuest({ name: 'old', memoryBytes: MEMORY_BYTES }));
  const [before] = first.guests();
  await first.stop();
  for (const name of ['owner', 'raft']) rmSync(join(dataDir, name), { recursive: true });
  const second = await startNode(earlier);
  try {
    await until(() => second.owners().length === 1, 'the guest is registered');
    assert.deepEqual(second.owners(), [{ vm: 'old', owner: 'a', epoch: 1, movingTo: null }]);
    assert.deepEqual(
      second.guests().map(({ name, pid }) => [name, pid]),
      [['old', before?.pid]],
    );
    await until(() => readdirSync(join(dataDir, 'unlogged')).length === 0, 'and noted no longer');
  } finally {
    await endGuests(second);
    await second.stop();
  }
});

test("a data directory with unfinished migrations from before the cluster's log is refused and left unchanged", async () => {
  for (const kind of ['fence', 'arrival', 'decision', 'claim']) {
    const dataDir = join(directory, `unsettled-${kind}`);
    mkdirSync(join(dataDir, kind), { recursive: true });
    const disk = new NodeDisk(dataDir);
    const records = new DiskStorage(disk);
    await new Promise((done) => records.put(`${kind}/m1`, new TextEncoder().encode('{}'), done));
    await new Promise<void>((done) => disk.close(() => done()));
    await assert.rejects(startNode({ ...options, dataDir }), (error) => {
      assert.match(String(error), new RegExp(`did not finish: ${kind}/m1$`));
      return (error as { code?: string }).code === 'ERR_DWCP_STORAGE';
    });
    assert.deepEqual(readdirSync(dataDir), [kind]);
    assert.equal(readdirSync(join(dataDir, kind)).length, 1);
  }
});
