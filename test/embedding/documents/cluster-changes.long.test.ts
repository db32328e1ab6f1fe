/** Documents on real nodes, while the cluster's hosts and its consensus engine change. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { firstValueFrom } from 'rxjs';
import type { DocumentChange, Documents, DwcpError, DwcpNode } from '../../../src/index.ts';
import { Fleet } from '../../integration/fleet.ts';
import { anyError, until } from '../../util/until.ts';

const PATIENT = { timeoutMs: 120_000 };
/** Of 16 KiB each. A switch to PBFT allows fewer than Raft's quota does. */
const DEFINITIONS_UNDER_PBFT = 1000;
/** A few less than Raft's quota allows. */
const DEFINITIONS_UNDER_RAFT = 4100;
const WRITES_AT_ONCE = 32;

function notes(node: DwcpNode): Documents<unknown> {
  return node.documents('notes', { parse: (value) => value });
}

/** The documents as a subscriber of `changes$` knows them. */
function mirror(node: DwcpNode): Map<string, DocumentChange<unknown>> {
  const known = new Map<string, DocumentChange<unknown>>();
  notes(node).changes$.subscribe((change) => known.set(change.name, change));
  return known;
}

function newFleet(context: TestContext, hosts: string, voters: string): Fleet {
  const fleet = new Fleet([...hosts], [...voters]);
  context.after(() => fleet.end());
  return fleet;
}

async function startAll(fleet: Fleet, hosts: string): Promise<void> {
  for (const host of hosts) await fleet.start(host);
  for (const host of hosts) await notes(fleet.node(host)).list(PATIENT);
}

async function untilLinked({ nodes }: Fleet): Promise<void> {
  await until(() =>
    [...nodes.values()].every((node) => node.peers().every((peer) => peer.connected)),
  );
}

/** The nodes share one thread, so large reads can cost the leader its term. A change needs a leader. */
async function untilLed(node: DwcpNode): Promise<void> {
  await notes(node).get('0', PATIENT);
  await until(() => node.group().leader !== null);
}

type Write = (at: number) => Promise<unknown>;

/** Thousands of writes take minutes if each waits for its own commit. */
async function writeRange(write: Write, from: number, end: number): Promise<void> {
  for (let at = from; at < end; at += WRITES_AT_ONCE) {
    const length = Math.min(WRITES_AT_ONCE, end - at);
    await Promise.all(Array.from({ length }, (_, offset) => write(at + offset)));
  }
}

/** Calls `write` with 0, 1, 2, ... until the cluster has no space left. Returns the count. */
async function fill(write: Write, countMin = 0): Promise<number> {
  await writeRange(write, 0, countMin);
  for (let at = countMin; ; at += 1) {
    const error = await write(at).then(
      () => null,
      (thrown: DwcpError) => thrown,
    );
    if (error?.code === 'ERR_DWCP_LIMIT') return at;
    assert.ifError(error);
  }
}

test('a documents call waits for a voter that has never started, and its timeout error names that voter', async (context) => {
  const fleet = newFleet(context, 'abc', 'abc');
  const documents = notes(await fleet.start('a'));
  const written = documents.put('x', 1, PATIENT);
  await fleet.start('b');
  const failure = () => documents.put('y', 1, { timeoutMs: 50 }).catch(String);
  await until(async () => /timed out.* has run on c$/.test(`${await failure()}`));
  await fleet.start('c');
  assert.deepEqual(await documents.list(PATIENT), [
    { name: 'x', value: 1, revision: await written },
  ]);
});

test('with the VM and document quotas full, a new host receives the snapshot, becomes a voter and takes a backup', async (context) => {
  const fleet = newFleet(context, 'abcd', 'abc');
  await startAll(fleet, 'abc');
  const first = fleet.node('a');
  const text = 'x'.repeat(60_000);
  const args = Array.from({ length: 4 }, () => ['-name', text.slice(0, 3900)]).flat();
  const spec = { kind: 'qemu', args, sharedDisks: [], localDisks: [] } as const;
  const vms = await fill((at) => first.vms.define(`vm-${at}`, spec), DEFINITIONS_UNDER_RAFT);
  const count = await fill((at) => notes(first).put(`${at}`, text, PATIENT));
  assert.equal(count, 69);

  const late = await fleet.start('d');
  const known = mirror(late);
  assert.equal((await notes(late).list(PATIENT)).length, count);
  assert.equal(known.size, count);
  await assert.rejects(firstValueFrom(notes(late).watch({ after: 1 })), {
    code: 'ERR_DWCP_COMPACTED',
  });
  await untilLinked(fleet);
  await untilLed(first);
  const promoted = first.changeGroup({ type: 'add', host: 'd' });
  for (let at = 0; at < count; at += 1) await notes(late).put(`${at}`, `${at}${text}`, PATIENT);
  await promoted;
  await until(() => late.group().voters.includes('d'));
  await notes(first).put('0', 'last', PATIENT);
  const all = await notes(late).list(PATIENT);
  assert.deepEqual(known, new Map(all.map((each) => [each.name, each])));
  assert.equal((await late.recovery.backup()).vms.length, vms);

  await untilLed(first);
  const switchToPbft = () => first.changeGroup({ type: 'consensus', engine: 'pbft' });
  await assert.rejects(switchToPbft(), { code: 'ERR_DWCP_LIMIT', message: /at most 16.0 MiB/ });
  await writeRange((at) => first.vms.define(`vm-${at}`, null), DEFINITIONS_UNDER_PBFT, vms);
  await untilLed(first);
  await switchToPbft();
  await until(() => late.group().consensus?.engine === 'pbft');
  assert.deepEqual(await notes(late).list(PATIENT), all);
});

test("a flood of document writes does not block dwcp's own log commands", async (context) => {
  const fleet = newFleet(context, 'abc', 'abc');
  await startAll(fleet, 'abc');
  const node = fleet.node('a');
  let written = 0;
  const flood = Array.from({ length: 4096 }, async (_, at) => {
    await notes(node).put('x', at, PATIENT);
    written += 1;
  });
  await node.vms.define('vm', { kind: 'memory', memoryBytes: 1 << 24, dirtyBytesPerSec: 0 });
  assert.ok(written < 4096, 'the definition did not wait for the writes');
  await Promise.all(flood);
});

test('under PBFT a write needs f + 1 voters, and each write is applied once across Raft/PBFT switches', async (context) => {
  const fleet = newFleet(context, 'abcd', 'abcd');
  await startAll(fleet, 'abcd');
  await untilLinked(fleet);
  const nodes = [...fleet.nodes.values()];
  const [a, b, c] = [fleet.node('a'), fleet.node('b'), fleet.node('c')];
  const seen: number[] = [];
  notes(c).changes$.subscribe(({ name, revision }) => name === 'load' && seen.push(revision));
  const acknowledged: number[] = [];
  let isLoading = true;
  const load = nodes.map(async (node) => {
    for (let at = 0; isLoading; at += 1) {
      await notes(node)
        .put('load', [node.id, at], PATIENT)
        .then(
          (revision) => acknowledged.push(revision),
          (error: DwcpError) => assert.equal(error.code, 'ERR_DWCP_CONSENT'),
        );
    }
  });
  await a.changeGroup({ type: 'consensus', engine: 'pbft' });
  await until(() => nodes.every((node) => node.group().consensus?.engine === 'pbft'));

  await assert.rejects(notes(a).put('x', 1, PATIENT), { code: 'ERR_DWCP_CONSENT' });
  assert.equal(await notes(a).get('x', PATIENT), null);
  const revision = await notes(b).put('x', 1, PATIENT);
  assert.equal(await notes(c).put('x', 1, PATIENT), revision);

  for (const node of [a, b, c]) {
    await node.changeGroup({ type: 'consensus', engine: 'raft' }).catch((error: DwcpError) => {
      assert.equal(error.code, 'ERR_DWCP_CONSENT');
    });
  }
  await until(() => nodes.every((node) => node.group().consensus?.engine === 'raft'));
  const before = acknowledged.length;
  await until(() => acknowledged.length > before + 8);
  isLoading = false;
  await Promise.all(load);
  const last = await notes(c).put('x', 2, { ...PATIENT, ifRevision: revision });
  const first = Math.min(revision, ...acknowledged);
  assert.equal(last - first, acknowledged.length + 1, 'each write used one revision');
  assert.equal(seen.at(-1), Math.max(...acknowledged));
});

test('after a forced recovery, documents keep their values and get revisions that were never used before', async (context) => {
  const fleet = newFleet(context, 'abc', 'abc');
  await startAll(fleet, 'abc');
  const known = await notes(fleet.node('a')).put('x', 'known', PATIENT);
  await fleet.stop('a');
  const lost = await notes(fleet.node('b')).put('x', 'lost', PATIENT);
  await fleet.stop('b');
  await fleet.stop('c');
  const survivor = await fleet.start('a');
  await until(() => survivor.recovery.recover('ada'), 'it recovers', { retriesOn: anyError });
  await fleet.stop('a');
  const documents = notes(await fleet.start('a'));
  const found = await documents.get('x', PATIENT);
  assert.ok(found?.value === 'known' && found.revision > lost);
  for (const ifRevision of [known, lost]) {
    await assert.rejects(documents.put('x', 1, { ifRevision }), { code: 'ERR_DWCP_CONFLICT' });
  }
});
