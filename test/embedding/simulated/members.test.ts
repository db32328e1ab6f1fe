/** Every member of `DwcpNode` works on a simulated node, or is refused with a code. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type DwcpNode, libvirtGuest, memoryGuest, qemuGuest } from '../../../src/index.ts';
import { until } from '../../util/until.ts';
import { type Agent, planOf, runToEnd, violationOf } from './agents.ts';

const CLUSTER = { hosts: 3, guests: { 'host-0': ['x'] } };
const UNSUPPORTED = { code: 'ERR_DWCP_UNSUPPORTED' };
const MEMORY_BYTES = 2 ** 30;

function onCluster(name: string, agent: Agent): void {
  test(`a simulated node ${name}`, () => runToEnd(agent, CLUSTER));
}

function ownerOf(node: DwcpNode, name: string): string | undefined {
  return node.owners().find(({ vm }) => vm === name)?.owner;
}

onCluster('reports its VMs, peers and cluster members, and applies link settings', async (node) => {
  assert.deepEqual(
    node.guests().map(({ name, state }) => [name, state]),
    [['x', 'running']],
  );
  await node.ready({ timeoutMs: 1_000 });
  assert.deepEqual(
    node.peers().map(({ connected }) => connected),
    [true, true],
  );
  assert.equal(node.groupMembers().length, 3);
  assert.deepEqual([node.warnings(), node.expiries(), node.migrations()], [[], [], []]);
  assert.ok(node.address.controlPort > 0 && node.contentCache() !== null);
  node.setMaxBandwidth('host-1', 1e6);
  await node.setLinkMode('host-1', 'internet');
  await until(() => node.peers()[0]?.mode === 'internet' && node.peers()[0]?.maxBandwidth === 1e6);
  const [flag] = node.flags.list();
  assert.ok(flag !== undefined);
  node.flags.setRules({});
  assert.equal(node.placement.forecasts().length, 2);
  assert.ok(await node.recovery.backup());
});

onCluster('adopts and migrates a memory guest', async (node) => {
  await assert.rejects(node.adopt(memoryGuest({ name: 'y', memoryBytes: 1 })), {
    code: 'ERR_DWCP_USAGE',
  });
  await node.adopt(memoryGuest({ name: 'y', memoryBytes: MEMORY_BYTES }));
  assert.equal((await node.checkMove('y', { to: 'host-1' })).to, 'host-1');
  await node.migrate('y', { to: 'host-1' }).done;
  assert.equal(ownerOf(node, 'y'), 'host-1');
  await assert.rejects(node.claim('y', 'ada'), { code: 'ERR_DWCP_NOT_OWNER' });
  // A real node does not release a memory guest either.
  await assert.rejects(node.release('x'), UNSUPPORTED);
});

onCluster('holds a migration until its timeout, its abort signal or its cutover', async (node) => {
  const held = { to: 'host-1', hold: true };
  await assert.rejects(node.migrate('x', { ...held, timeoutMs: 500 }).done, {
    code: 'ERR_DWCP_TIMEOUT',
  });
  const aborted = node.migrate('x', { ...held, signal: AbortSignal.abort() });
  await assert.rejects(aborted.done, { code: 'ERR_DWCP_CANCELLED' });
  const session = node.migrate('x', held);
  await session.held;
  await node.setMigrationBandwidth(session.id, 1e7);
  await session.cutover();
  assert.equal((await session.done).to, 'host-1');
});

onCluster('refuses an invalid abort signal before it starts a migration', async (node) => {
  const signal = new AbortController() as never;
  await assert.rejects(node.ready({ signal }), { code: 'ERR_DWCP_USAGE' });
  await assert.rejects(node.migrate('x', { to: 'host-1', signal }).done, {
    code: 'ERR_DWCP_USAGE',
  });
  assert.equal((await node.migrate('x', { to: 'host-2' }).done).to, 'host-2');
});

onCluster('defines, starts and stops a VM', async (node) => {
  await node.vms.define('y', { kind: 'memory', memoryBytes: 2 ** 20, dirtyBytesPerSec: 0 });
  for (const host of ['host-2', 'host-1']) {
    assert.deepEqual(await node.vms.start('y', { host }), { vm: 'y', host });
    await node.vms.stop('y');
  }
  assert.deepEqual(
    (await node.vms.list()).map(({ owner }) => owner),
    [null],
  );
});

onCluster('evacuates a host by a plan, and removes it', async (node) => {
  await node.migrate('x', { to: 'host-2' }).done;
  await node.maintenance.drain('host-2');
  assert.equal((await node.placement.explain('x')).length, 3);
  const plan = await node.placement.propose({ type: 'evacuate', subject: 'host-2' });
  await node.placement.run(plan.id, 'ada');
  await until(() => ownerOf(node, 'x') !== 'host-2');
  await until(() => node.changeGroup({ type: 'remove', host: 'host-2' }), 'the removal', {
    retriesOn: () => true,
  });
  await until(() => node.groupMembers().length === 2);
});

onCluster('refuses QEMU and libvirt', async (node) => {
  const args = ['-m', '64'];
  await assert.rejects(node.adopt(qemuGuest({ name: 'q', args })), UNSUPPORTED);
  await assert.rejects(node.adopt(libvirtGuest({ name: 'd' })), UNSUPPORTED);
  await assert.rejects(
    node.vms
      .define('q', { kind: 'qemu', args, sharedDisks: [], localDisks: [] })
      .then(() => node.vms.start('q')),
    UNSUPPORTED,
  );
  await assert.rejects(node.domains.local(), UNSUPPORTED);
  assert.deepEqual(await node.domains.list(), []);
});

onCluster('stops, aborts its signal, and leaves its VM running', async (node, { signal }) => {
  await node.stop();
  assert.ok(signal.aborted);
  await assert.rejects(node.ready(), { code: 'ERR_DWCP_CLOSED' });
});

test('state published by a simulated node survives a crash of a receiving host', async () => {
  const bytes = Buffer.alloc(2 ** 20 + 5, 'state');
  const name = { origin: 'host-0', name: 'image' };
  const agent: Agent = (node) =>
    node.id === 'host-0' && node.state.publish('image', bytes, { to: ['host-1', 'host-2'] });
  const settled = async (nodes: readonly DwcpNode[]): Promise<boolean> => {
    for (const { state } of nodes) {
      assert.deepEqual(await state.read(name), bytes);
      await state.remove(name);
      assert.deepEqual(await state.list(), []);
    }
    return true;
  };
  const plan = planOf({ kind: 'crash', host: 2, atUs: 3_000_000, forUs: 1_000 });
  assert.equal(await violationOf(agent, { hosts: 3, settled, plan, timing: {} }), null);
});
