/** Certificates are replaced and revoked while a guest is migrating. */
import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { copyFileSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import {
  type Authority,
  createAuthority,
  issueNodeIdentity,
} from '../../src/identity/authority.ts';
import {
  type IdentityFiles,
  loadNode,
  saveAuthority,
  saveNodeIdentity,
} from '../../src/identity/files.ts';
import { crlFileOf, signNextCrl } from '../../src/identity/revocation-signing.ts';
import {
  type DwcpNode,
  type GuestStatus,
  type MigrationSession,
  memoryGuest,
  type NodeEvent,
  type PeerStatus,
  startNode,
} from '../../src/index.ts';
import { until } from '../util/until.ts';

type Id = 'a' | 'b' | 'c';
const IDS: readonly Id[] = ['a', 'b', 'c'];
const HOST = '127.0.0.1';
const GUEST = 'vm';
const MEMORY_BYTES = 64 * 2 ** 20;
/** At this rate the first round takes seconds, long enough to change certificates during it. */
const SLOW_BYTES_PER_SEC = 12 * 2 ** 20;
/** No test waits this long. A refused peer either returns with a new certificate or not at all. */
const RESUME_GRACE_MS = 120_000;

let directory = '';
let authority: Authority;
const files = new Map<Id, IdentityFiles & { readonly crlFile: string }>();
const nodes = new Map<Id, DwcpNode>();
const events: NodeEvent[] = [];

before(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-trust-'));
  authority = await createAuthority();
  saveAuthority(directory, authority);
  await signNextCrl(directory, []);
  const peers: { id: string; host: string; port: number }[] = [];
  // The host with the lower id dials, so start the hosts in reverse order.
  for (const id of [...IDS].reverse()) {
    const saved = saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
    files.set(id, { ...saved, crlFile: join(directory, id, 'crl.pem') });
    giveList(id);
    const others = IDS.filter((each) => each !== id).map((each) => {
      return peers.find((peer) => peer.id === each) ?? { id: each, host: HOST, port: 1 };
    });
    const node = await startNode({
      id,
      peers: others,
      listen: { host: HOST, port: 0 },
      identity: filesOf(id),
      dataDir: join(directory, id, 'data'),
      resumeGraceMs: RESUME_GRACE_MS,
    });
    nodes.set(id, node);
    peers.push({ id, host: HOST, port: node.address.controlPort });
  }
  nodeOf('a').events$.subscribe((event) => events.push(event));
  await until(
    () =>
      IDS.every((id) =>
        nodeOf(id)
          .peers()
          .every(({ connected }) => connected),
      ),
    'all links',
  );
  await until(() => nodeOf('a').group().leader !== null, 'a leader');
  const options = { memoryBytes: MEMORY_BYTES, dirtyBytesPerSec: 2 ** 20 };
  await nodeOf('a').adopt(memoryGuest({ name: GUEST, ...options }));
});

after(async () => {
  for (const node of nodes.values()) {
    for (const { pid } of node.guests()) process.kill(pid, 'SIGKILL');
    await node.stop();
  }
  rmSync(directory, { recursive: true, force: true });
});

function nodeOf(id: Id): DwcpNode {
  return nodes.get(id) ?? assert.fail();
}

function filesOf(id: Id): IdentityFiles & { readonly crlFile: string } {
  return files.get(id) ?? assert.fail();
}

function giveList(id: Id): void {
  copyFileSync(crlFileOf(directory), filesOf(id).crlFile);
}

function serialOf(id: Id): string {
  return new X509Certificate(loadNode(filesOf(id)).certificatePem).serialNumber;
}

async function renew(id: Id): Promise<void> {
  saveNodeIdentity(join(directory, id), await issueNodeIdentity(authority, id));
  nodeOf(id).reloadIdentity();
}

function guestAt(id: Id): GuestStatus | undefined {
  return nodeOf(id)
    .guests()
    .find(({ name }) => name === GUEST);
}

function peerOf(id: Id, peer: Id): PeerStatus {
  return (
    nodeOf(id)
      .peers()
      .find((each) => each.id === peer) ?? assert.fail()
  );
}

/** Resolves in the first round, with a part of the memory acknowledged. */
async function underway(from: Id, to: Id): Promise<MigrationSession> {
  const session = nodeOf(from).migrate(GUEST, { to, maxBandwidth: SLOW_BYTES_PER_SEC });
  session.done.catch(() => {});
  let isFar = false;
  session.progress$.subscribe({
    next: ({ phase, ackedBytes }) => {
      isFar ||= phase === 'precopy' && ackedBytes > MEMORY_BYTES / 8;
    },
    error: () => {},
  });
  await until(() => isFar, 'it is in pre-copy');
  // Slow down further, so that the round outlasts the test's own work even on a busy machine.
  await nodeOf(from).setMigrationBandwidth(session.id, 2 ** 20);
  return session;
}

function linkLogLines(): string[] {
  return events.flatMap((event) =>
    event.type === 'peerUp' || event.type === 'peerDown' ? [`${event.type} ${event.peer}`] : [],
  );
}

test('a migration completes verified while both hosts renew their certificates and the old ones are revoked', async () => {
  const old = [serialOf('a'), serialOf('b')];
  const session = await underway('a', 'b');
  events.length = 0;
  await renew('a');
  await renew('b');
  assert.ok(peerOf('a', 'b').connected, 'new certificates alone end no link');
  await signNextCrl(directory, old);
  // No reload is needed, because the nodes watch their CRL files.
  for (const id of IDS) giveList(id);
  await until(
    () => linkLogLines().includes('peerDown b'),
    'the link under the old certificate ends',
  );
  const down = events.find((event) => event.type === 'peerDown' && event.peer === 'b');
  // Host b may read its CRL first and close the link, which the other end sees as a close or a
  // reset.
  assert.match(
    down?.type === 'peerDown' ? down.detail : '',
    /revoked|closed the connection|^lost the connection to b$/,
  );
  await until(
    () => linkLogLines().at(-1) !== undefined && linkLogLines().includes('peerUp b'),
    'it is back',
  );
  await nodeOf('a').setMigrationBandwidth(session.id, 0);
  const receipt = await session.done;
  assert.equal(receipt.verified, true);
  assert.ok(receipt.cuts >= 1, `the link was cut ${receipt.cuts} times`);
  assert.equal(receipt.restarts, 0);
  await until(() => guestAt('b')?.workload != null, 'the guest reports to b');
  const guest = guestAt('b');
  assert.deepEqual([guest?.state, guest?.workload?.invariantHeld], ['running', true]);
  assert.equal(guestAt('a'), undefined);
});

test("revoking the destination's certificate fails a running migration; the VM keeps running and can migrate elsewhere", async () => {
  await until(() => peerOf('b', 'a').connected && peerOf('b', 'c').connected, 'b has its links');
  await nodeOf('b').migrate(GUEST, { to: 'a' }).done;
  const pid = guestAt('a')?.pid;
  const session = await underway('a', 'b');
  await signNextCrl(directory, [serialOf('b')]);
  // Give both hosts the CRL. Otherwise c could keep following a leader that the source refuses.
  giveList('a');
  giveList('c');
  const revoked = /the certificate of b was revoked/;
  await assert.rejects(session.done, (error: Error & { code?: string }) => {
    assert.equal(error.code, 'ERR_DWCP_IDENTITY');
    assert.match(error.message, revoked);
    return true;
  });
  const guest = guestAt('a');
  assert.deepEqual(
    [guest?.state, guest?.pid, guest?.workload?.invariantHeld],
    ['running', pid, true],
  );
  for (const id of ['a', 'c'] as const) {
    const entry = () =>
      nodeOf(id)
        .owners()
        .find(({ vm }) => vm === GUEST);
    await until(() => entry()?.movingTo === null, `${id} has the abort in its log`);
    assert.equal(entry()?.owner, 'a');
  }
  // Host b was redialled meanwhile, and refused each time.
  const { connected, problem } = peerOf('a', 'b');
  assert.deepEqual([connected, problem?.code], [false, 'ERR_DWCP_IDENTITY']);
  assert.match(problem?.message ?? '', revoked);
  // Host c polls its CRL on its own schedule, and the next test must not find c's old link to b.
  await until(() => !peerOf('c', 'b').connected && peerOf('a', 'c').connected, 'c drops only b');
  const receipt = await nodeOf('a').migrate(GUEST, { to: 'c' }).done;
  assert.equal(receipt.verified, true);
});

test('a revoked host rejoins with a new certificate, without any agent restarting', async () => {
  await renew('b');
  for (const id of ['a', 'c'] as const) {
    await until(() => peerOf(id, 'b').connected, `${id} takes b back`);
  }
  assert.equal((await nodeOf('c').migrate(GUEST, { to: 'b' }).done).verified, true);
});
