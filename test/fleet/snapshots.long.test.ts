/**
 * Real nodes whose log has a large snapshot. Each test adds another voter, which must receive that
 * snapshot.
 */
import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, mock, test } from 'node:test';
import { VerifyingOwnership } from '../../src/actors/era/verifying-ownership.ts';
import { ReplicaDisk } from '../../src/actors/raft/disk.ts';
import { StateSnapshotCarrier } from '../../src/actors/sync/state/carrier.ts';
import { SharedStateFacade } from '../../src/actors/sync/state/facade.ts';
import type { StateName } from '../../src/ports/group/shared-state.ts';
import { DEFAULT_LIMITS } from '../../src/protocols/raft/limits.ts';
import type { OpenRaftLog } from '../../src/protocols/raft/log-storage.ts';
import { toPromise } from '../../src/util/promised.ts';
import { Fleet } from '../integration/fleet.ts';
import { until, untilEqual } from '../util/until.ts';

const VMS = 4_000;
const AT_ONCE = 500;
/** It has no agent, which would give up VMs that it never started. */
const OWNER = 'z';
const fleet = new Fleet([...'abcde'], ['a']);
const shelfOf = (name: string) => join(fleet.directory, name, 'data/catch-up');

before(async () => {
  const a = await fleet.start('a');
  // Reach into the node, because the public API can fill a log only by starting one guest per
  // entry.
  const asked = mock.method(VerifyingOwnership.prototype, 'group');
  a.group();
  const ownership = asked.mock.calls[0]?.this as VerifyingOwnership;
  asked.mock.restore();
  await toPromise((done) => ownership.propose([{ type: 'join', host: OWNER }], null, done));
  for (let at = 0; at <= DEFAULT_LIMITS.snapshotEveryEntries; at += AT_ONCE) {
    const vms = Array.from({ length: AT_ONCE }, (_, more) =>
      `${(at + more) % VMS}`.padStart(60, 'v'),
    );
    await Promise.all(
      vms.map((vm) =>
        toPromise((done) => ownership.propose([{ type: 'register', vm, host: OWNER }], null, done)),
      ),
    );
  }
});

after(() => fleet.end());

async function giveVote(host: string): Promise<void> {
  const [a, node] = [fleet.node('a'), fleet.node(host)];
  await until(() => node.groupMembers().some((each) => each.host === host), `${host} joined`);
  await until(
    () =>
      a.group().leader !== null &&
      a.groupMembers().filter(({ connected }) => connected !== false).length === fleet.nodes.size,
    'a reaches all hosts',
  );
  await a.changeGroup({ type: 'add', host });
  await until(() => node.group().voters.includes(host), `${host} votes`);
  assert.equal(node.owners().length, VMS);
}

test('a Raft snapshot is sent to a new voter as one compressed bulk transfer, whose files are then removed', async (context) => {
  const published = context.mock.method(SharedStateFacade.prototype, 'publish');
  const written = context.mock.method(ReplicaDisk.prototype, 'write');
  await fleet.start('b');
  await giveVote('b');
  const { sizeBytes, storedBytes } = (await published.mock.calls[0]?.result) ?? assert.fail();
  assert.ok(storedBytes < sizeBytes / 2);
  const chunks = written.mock.calls.flatMap(({ arguments: [write] }) =>
    write.type === 'persistSnapshotChunk' ? [write.data.length] : [],
  );
  assert.deepEqual(chunks, [sizeBytes]);
  await untilEqual(
    () => [...'ab'].map(shelfOf).filter(existsSync),
    [],
    'the stored chunks are removed',
  );
});

test('a Raft snapshot whose bulk transfer is corrupt is discarded and sent again in chunks', async (context) => {
  const { read } = SharedStateFacade.prototype;
  const spoiled = context.mock.method(
    SharedStateFacade.prototype,
    'read',
    async function (this: SharedStateFacade, state: StateName) {
      return (await read.call(this, state))?.fill(0, 100, 200) ?? null;
    },
  );
  await fleet.start('c');
  await giveVote('c');
  assert.equal(spoiled.mock.callCount(), 1);
});

test('a host that cannot store a bulk transfer receives the Raft snapshot in chunks', async (context) => {
  const published = context.mock.method(SharedStateFacade.prototype, 'publish');
  await fleet.start('d');
  writeFileSync(shelfOf('d'), 'no folder');
  await giveVote('d');
  await assert.rejects(published.mock.calls[0]?.result ?? assert.fail(), {
    code: 'ERR_DWCP_STORAGE',
  });
});

test('a host without bulk transfers receives the Raft snapshot in chunks', async (context) => {
  const published = context.mock.method(SharedStateFacade.prototype, 'publish');
  context.mock.method(StateSnapshotCarrier.prototype, 'serving', (open: OpenRaftLog) => open);
  await fleet.start('e');
  await giveVote('e');
  assert.equal(published.mock.callCount(), 0);
});
