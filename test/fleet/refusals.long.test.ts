/**
 * Real nodes that a cluster must refuse. `m` is a voter. `a` dials `m` and `m` dials `z`, which
 * covers both directions.
 */
import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { forgetDirectoryOrigin } from '../../src/actors/assembly/directory-origin.ts';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { saveNodeIdentity } from '../../src/identity/files.ts';
import { type DwcpNode, startNode } from '../../src/index.ts';
import { freePorts } from '../../src/lab/free-ports.ts';
import { until } from '../util/until.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-refusals-'));
const ours = await createAuthority();
const [portOfM = 0, portOfZ = 0] = await freePorts(2);
const address = { host: '127.0.0.1', port: portOfM };
const nodes: DwcpNode[] = [];
const halts: string[] = [];

async function start(
  id: string,
  { disk = id, port = 0, authority = ours } = {},
): Promise<DwcpNode> {
  const keys = join(directory, `keys-${nodes.length}`);
  const identity = saveNodeIdentity(keys, await issueNodeIdentity(authority, id));
  const node = await startNode({
    id,
    peers: [],
    identity,
    dataDir: join(directory, disk),
    listen: { host: '127.0.0.1', port },
    group: id === 'm' ? { voters: ['m'], electionMs: 1_000 } : { voters: [], join: true },
    streams: 1,
  });
  nodes.push(node);
  node.events$.subscribe((event) => event.type === 'halted' && halts.push(event.error.message));
  return node;
}

after(async () => {
  await Promise.all(nodes.map((node) => node.stop()));
  rmSync(directory, { recursive: true, force: true });
});

const m = await start('m', { port: portOfM });
const [a, z] = [await start('a'), await start('z', { port: portOfZ })];
const addresses = () => m.groupMembers().map((member) => `${member.host} ${member.address}`);
const peerOfM = (name: string) => m.peers().find(({ id }) => id === name);
for (const node of [a, z]) await node.joinGroup(address);
await until(() => m.groupMembers().every((member) => member.address), 'all said where they listen');

test("a host with another cluster's certificate cannot join, and is not added to the members or peers", async () => {
  const before = addresses();
  const theirs = await createAuthority();
  const foreigner = await start('x', { authority: theirs });
  await assert.rejects(foreigner.joinGroup(address), { code: 'ERR_DWCP_IDENTITY' });
  assert.deepEqual([addresses(), peerOfM('x'), foreigner.peers()], [before, undefined, []]);
});

for (const name of ['a', 'z']) {
  test(`a new host with the same name as member ${name} is refused, and the member stays connected`, async () => {
    const before = addresses();
    const namesake = await start(name, { disk: `other-${name}` });
    await assert.rejects(namesake.joinGroup(address), {
      code: 'ERR_DWCP_IDENTITY',
      message: `the cluster of "m" already has a host "${name}"`,
    });
    await until(() => peerOfM(name)?.connected === true, `${name} is connected`);
    assert.deepEqual([addresses(), namesake.peers(), namesake.groupMembers()], [before, [], []]);
  });
}

test("a member's address that answers with another identity gets no link, and the status shows the reason", async () => {
  await z.stop();
  await start('y', { port: portOfZ });
  await until(() => peerOfM('z')?.problem?.code === 'ERR_DWCP_IDENTITY', 'm finds y out');
  assert.deepEqual(
    [peerOfM('z')?.connected, peerOfM('y'), addresses().length],
    [false, undefined, 3],
  );
});

test('a host may rejoin from a new address, but halts if started from an old copy of its data directory', async () => {
  await a.stop();
  cpSync(join(directory, 'a'), join(directory, 'old-a'), { recursive: true });
  const [port = 0] = await freePorts(1);
  const moved = await start('a', { port });
  await until(() => addresses().includes(`a 127.0.0.1:${port}`), 'the log has the new address');
  await moved.stop();
  const before = addresses();
  await assert.rejects(start('a', { disk: 'old-a' }), /may have forgotten votes/);
  await forgetDirectoryOrigin(join(directory, 'old-a'));
  await start('a', { disk: 'old-a' });
  await until(
    () => halts.some((reason) => reason.includes('old-a is a copy')),
    'the old disk ends',
  );
  assert.deepEqual(addresses(), before);
});
