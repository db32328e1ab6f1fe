import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError, failed } from '../../../src/util/errors.ts';
import { ask, launch, newLog, newStorage, startTestNode, stop } from './node-world.ts';

test('a stopped VM is unregistered even if its record cannot be removed', async (t) => {
  const [log, storage] = [newLog(), newStorage()];
  const a = await startTestNode('a', log, storage);
  t.after(() => stop(a));
  await launch(a, log);
  storage.remove = (_, done) => done(failed(new DwcpError('ERR_DWCP_STORAGE', 'read-only')));
  await ask(a, (done) => ({ type: 'stopGuest', guestName: 'vm', force: true, done }));
  assert.equal(log.portOf('a').get('vm'), null);
});
