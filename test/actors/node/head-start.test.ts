/** The head start of a VM that has just resumed. A host whose clock stands still never ends it by a timer. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { HEAD_START_US } from '../../../src/protocols/migration/types.ts';
import { ManualClock } from '../../conformance/manual-clock.ts';
import { until } from '../../util/until.ts';
import { migrate, pairWithGuest, states, stop } from './node-world.ts';

test('a migration that is requested during the head start begins after the comparison', async () => {
  const clock = new ManualClock();
  const { a, b } = await pairWithGuest({ a: { clock } });
  const migration = migrate(a, { to: 'b' });
  await until(() => b.view.guests.has('vm'), 'b manages the VM');

  const back = migrate(b, { to: 'a' }, 'm2', { mayWait: true });
  await until(() => b.view.migrations.has('m2'), 'b queues the migration');
  assert.deepEqual([states(a), states(b)], [['fenced'], ['running']]);

  clock.advance(HEAD_START_US.verification);
  assert.deepEqual([(await migration).verified, (await back).verified], [true, true]);
  assert.deepEqual([states(a), states(b)], [['killed', 'running'], ['killed']]);
  await stop(a, b);
});

test('a migration back to a source that still has its frozen copy is refused with the advice to wait', async () => {
  const { a, b, link } = await pairWithGuest();
  link.drop('verifyResult');
  migrate(a, { to: 'b' }).catch(() => {});
  await until(() => b.view.guests.has('vm'), 'b manages the VM');
  await assert.rejects(migrate(b, { to: 'a' }, 'm2', { mayWait: true }), {
    code: 'ERR_DWCP_GUEST_STATE',
    hint: /migration away from a has not ended yet/,
  });
  await stop(a, b);
});

test("the end of a migration ends the destination's head start, so that the VM is polled", async () => {
  const { a, b } = await pairWithGuest({ b: { clock: new ManualClock() } });
  await migrate(a, { to: 'b' });
  const [copy] = b.hypervisor.copies.values();
  await until(() => copy?.wasPolled, 'b polls the VM');
  await stop(a, b);
});
