/** A difference that is found after the switchover, until an operator has decided on both hosts. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { DifferenceDecision } from '../../../src/api.ts';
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
  nodes.map(({ view }) => view.differenceByVm.get('vm'));

async function arrivedDifferent() {
  const log = newLog();
  const storage = { a: newStorage(), b: newStorage() };
  const damaged = new SimulatedHypervisor({ defer: setImmediate, damagedPages: new Set([9000]) });
  const a = await startTestNode('a', log, storage.a);
  const b = await startTestNode('b', log, storage.b, damaged);
  connect(a, b);
  await launch(a, log);
  assert.equal((await migrate(a, { to: 'b' })).verified, false);
  await until(() => b.view.guests.get('vm')?.state === 'paused', 'b pauses the VM');
  const restart = async (id: 'a' | 'b', node: TestNode): Promise<TestNode> => {
    await stop(node);
    const hypervisor = new SimulatedHypervisor({ defer: setImmediate }, node.hypervisor.copies);
    return startTestNode(id, log, storage[id], hypervisor);
  };
  return { log, a, b, restart };
}

test('the VM stays paused and its copy frozen across restarts, until each is resolved', async () => {
  const { restart, ...first } = await arrivedDifferent();
  assert.deepEqual(marks(first.a, first.b), ['kept', 'arrived']);
  const [a, b] = [await restart('a', first.a), await restart('b', first.b)];
  connect(a, b);
  await assert.rejects(migrate(b, { to: 'a' }, 'm2'), /is paused on b/);
  await assert.rejects(ask(a, claimBy('operator')), /a keeps a frozen copy/);
  await assert.rejects(resolve(a, 'resume'), /has no paused VM/);
  await assert.rejects(resolve(b, 'discardCopy'), /keeps no frozen copy/);
  assert.deepEqual(marks(a, b), ['kept', 'arrived']);
  assert.deepEqual([states(a), states(b)], [['fenced'], ['paused']]);

  await resolve(b, 'resume');
  await resolve(a, 'discardCopy');
  const [lastA, lastB] = [await restart('a', a), await restart('b', b)];
  assert.deepEqual(marks(a, b, lastA, lastB), [undefined, undefined, undefined, undefined]);
  assert.deepEqual([states(lastA), states(lastB)], [['killed'], ['running']]);
  assert.deepEqual([lastA.view.guests.size, lastA.view.migrations.size], [0, 0]);
  await stop(lastA, lastB);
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
  assert.deepEqual([marks(b), states(b)], [['arrived'], ['paused']]);
  await stop(a, b);
});

test('a kept copy whose process ends is forgotten', async () => {
  const { a, b } = await arrivedDifferent();
  for (const copy of a.hypervisor.copies.values()) copy.exitListener?.(null);
  await until(() => a.view.differenceByVm.size === 0, 'a forgets the copy');
  await stop(a, b);
});
