/** A difference that is found after the switchover, until an operator has decided on both hosts. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { sessionPath } from '../../../src/actors/migration/wire.ts';
import type { NodeMessage } from '../../../src/actors/node/node.ts';
import type { DifferenceDecision } from '../../../src/api.ts';
import { asReceived } from '../../../src/util/protobuf.ts';
import { until } from '../../util/until.ts';
import {
  ask,
  claimBy,
  connect,
  launch,
  migrate,
  newLog,
  newStorage,
  startTestNode,
  states,
  stop,
  type TestNode,
} from './node-world.ts';
import { SimulatedHypervisor } from './simulated-hypervisor.ts';

const resolve = (node: TestNode, decision: DifferenceDecision): Promise<void> =>
  ask(node, (done) => ({ type: 'resolveDifference', guestName: 'vm', decision, done }));

const marks = (...nodes: readonly TestNode[]) =>
  nodes.map(({ view }) => view.problems.causeOf('vm'));

async function pairThatDamages() {
  const log = newLog();
  const storage = { a: newStorage(), b: newStorage() };
  const damaged = new SimulatedHypervisor({ defer: setImmediate, damagedPages: new Set([90]) });
  const a = await startTestNode('a', log, storage.a);
  const b = await startTestNode('b', log, storage.b, damaged);
  await launch(a, log);
  const restart = async (id: 'a' | 'b', node: TestNode): Promise<TestNode> => {
    await stop(node);
    const hypervisor = new SimulatedHypervisor({ defer: setImmediate }, node.hypervisor.copies);
    return startTestNode(id, log, storage[id], hypervisor);
  };
  return { log, a, b, restart };
}

async function arrivedDifferent() {
  const pair = await pairThatDamages();
  connect(pair.a, pair.b);
  assert.equal((await migrate(pair.a, { to: 'b' })).verified, false);
  assert.deepEqual(states(pair.b), ['paused'], 'the VM runs with wrong memory');
  await until(() => pair.b.view.guests.get('vm')?.state === 'paused', 'b reports the pause');
  return pair;
}

test('the VM stays paused and its copy frozen across restarts, until each is resolved', async () => {
  const { restart, ...first } = await arrivedDifferent();
  assert.deepEqual(marks(first.a, first.b), ['keptCopy', 'arrivedDifferent']);
  const [a, b] = [await restart('a', first.a), await restart('b', first.b)];
  connect(a, b);
  await assert.rejects(migrate(b, { to: 'a' }, 'm2'), /is paused on b/);
  await assert.rejects(ask(a, claimBy('operator')), /a keeps a frozen copy/);
  await assert.rejects(resolve(a, 'resume'), /has no paused VM/);
  await assert.rejects(resolve(b, 'discardCopy'), /keeps no frozen copy/);
  assert.deepEqual(marks(a, b), ['keptCopy', 'arrivedDifferent']);
  assert.deepEqual([states(a), states(b)], [['fenced'], ['paused']]);

  await resolve(b, 'resume');
  await resolve(a, 'discardCopy');
  const [lastA, lastB] = [await restart('a', a), await restart('b', b)];
  assert.deepEqual(marks(a, b, lastA, lastB), [null, null, null, null]);
  assert.deepEqual([states(lastA), states(lastB)], [['killed'], ['running']]);
  assert.deepEqual([lastA.view.guests.size, lastA.view.migrations.size], [0, 0]);
  await stop(lastA, lastB);
});

test('a source whose agent dies before the comparison ends still keeps its copy', async () => {
  const { a, b, restart } = await pairThatDamages();
  connect(a, b).drop('verifyResult');
  migrate(a, { to: 'b' }).catch(() => {});
  await until(() => marks(b)[0] === 'arrivedDifferent', 'b finds the difference');
  const verifyResult = { migrationId: 'm1', comparedPages: 100, differentPages: 1 };
  a.actor.tell({
    type: 'envelope',
    peer: 'b',
    envelope: asReceived(dwcp.Envelope, { to: sessionPath('m1'), verifyResult }),
  });
  await until(() => marks(a)[0] === 'keptCopy', 'a marks its copy');
  const restarted = await restart('a', a);
  await assert.rejects(ask(restarted, claimBy('operator')), /a keeps a frozen copy/);
  assert.deepEqual([marks(restarted), states(restarted)], [['keptCopy'], ['fenced']]);
  await stop(restarted, b);
});

test('a VM does not migrate onwards while it may still turn out to differ', async () => {
  const { a, b } = await pairThatDamages();
  const digestBlocks: NodeMessage[] = [];
  let holdsBlocks = true;
  const tell = (message: NodeMessage) =>
    holdsBlocks && message.type === 'envelope' && message.envelope.digestBlock
      ? digestBlocks.push(message)
      : b.actor.tell(message);
  connect(a, { ...b, actor: { ...b.actor, tell } } as TestNode);
  const first = migrate(a, { to: 'b' });
  await until(() => digestBlocks.length > 0, 'the comparison begins');
  const onward = assert.rejects(migrate(b, { to: 'a' }, 'm2', { mayWait: true }), /is paused on b/);
  const { reason } = await until(() => b.view.migrations.get('m2'), 'b takes the request');
  assert.match(reason ?? '', /queued: the VM's last migration is being verified/);
  holdsBlocks = false;
  for (const block of digestBlocks) b.actor.tell(block);
  await Promise.all([first, onward]);
  assert.deepEqual(states(b), ['paused']);
  await stop(a, b);
});

test('a VM that runs without a decision is paused again', async () => {
  const { a, b } = await arrivedDifferent();
  for (const copy of b.hypervisor.copies.values()) copy.state = 'running';
  await until(() => states(b)[0] === 'paused', 'b pauses the VM again');
  await stop(a, b);
});

test('the VM is not resumed without a quorum', async () => {
  const { log, a, b } = await arrivedDifferent();
  log.hasQuorum = false;
  await assert.rejects(resolve(b, 'resume'), { code: 'ERR_DWCP_NO_QUORUM' });
  assert.deepEqual([marks(b), states(b)], [['arrivedDifferent'], ['paused']]);
  await stop(a, b);
});

test('a kept copy whose process ends is forgotten', async () => {
  const { a, b } = await arrivedDifferent();
  for (const copy of a.hypervisor.copies.values()) copy.exitListener?.(null);
  await until(() => !a.view.hasDifference('vm'), 'a forgets the copy');
  await stop(a, b);
});
