/** What the node does with a VM that is parked, because its host cannot renew its lease. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { until } from '../../util/until.ts';
import {
  ask,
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

const send = (node: TestNode, type: 'park' | 'unpark'): Promise<void> =>
  ask(node, (done) => ({ type, guestName: 'vm', done }));

test('a parked VM is shown as paused, and neither migrates nor resumes until unpark', async (t) => {
  const log = newLog();
  const a = await startTestNode('a', log, newStorage());
  const b = await startTestNode('b', log, newStorage());
  t.after(() => Promise.all([stop(a), stop(b)]));
  await launch(a, log);
  connect(a, b);
  await send(a, 'park');
  await until(() => a.view.guests.get('vm')?.state === 'paused', 'it is shown as paused');
  await assert.rejects(migrate(a, { to: 'b' }), /cannot renew its lease/);
  const resuming = ask(a, (done) => ({ type: 'resumeGuest', guestName: 'vm', done }));
  await assert.rejects(resuming, /frozen/);
  assert.deepEqual(states(a), ['fenced']);

  await send(a, 'unpark');
  assert.deepEqual(states(a), ['running']);

  await send(a, 'park');
  await ask(a, (done) => ({ type: 'stopGuest', guestName: 'vm', force: true, done }));
  assert.deepEqual(states(a), ['killed']);
});
