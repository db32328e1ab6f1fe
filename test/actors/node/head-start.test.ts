/** The head start of a VM that has just resumed. A host whose clock stands still never ends it by a timer. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VERIFY_TIMEOUT_US } from '../../../src/protocols/migration/source/verification.ts';
import { HEAD_START_US } from '../../../src/protocols/migration/types.ts';
import { ManualClock } from '../../conformance/manual-clock.ts';
import { until } from '../../util/until.ts';
import { migrate, pairWithGuest, states, stop, type TestNode } from './node-world.ts';

/** The source sets its timer only when it hears that the VM runs, which is after the destination lists it. */
async function endHeadStart(source: TestNode, clock: ManualClock): Promise<void> {
  await until(() => source.view.migrations.get('m1')?.phase === 'verifying', 'the head start');
  clock.advance(HEAD_START_US.verification);
}

test('a migration that is requested during the head start begins after the comparison', async (t) => {
  const clock = new ManualClock();
  const { a, b } = await pairWithGuest({ a: { clock } });
  t.after(() => stop(a, b));
  const migration = migrate(a, { to: 'b' });
  await until(() => b.view.guests.has('vm'), 'b manages the VM');

  const back = migrate(b, { to: 'a' }, 'm2', { mayWait: true });
  await until(() => b.view.migrations.has('m2'), 'b queues the migration');
  assert.deepEqual([states(a), states(b)], [['fenced'], ['running']]);

  await endHeadStart(a, clock);
  assert.deepEqual([(await migration).verified, (await back).verified], [true, true]);
  assert.deepEqual([states(a), states(b)], [['killed', 'running'], ['killed']]);
});

test('a migration back waits until the source has destroyed its frozen copy', async (t) => {
  const clock = new ManualClock();
  const { a, b, link } = await pairWithGuest({ a: { clock } });
  t.after(() => stop(a, b));
  link.drop('verifyResult');
  const migration = migrate(a, { to: 'b' });
  const isWaitingFor = (reason: RegExp) => () =>
    reason.test(b.view.migrations.get('m2')?.reason ?? '');
  await until(() => b.view.guests.has('vm'), 'b manages the VM');
  const back = migrate(b, { to: 'a', verify: 'off' }, 'm2', { mayWait: true });
  await until(isWaitingFor(/is being verified/), 'b queues the migration');

  await endHeadStart(a, clock);
  await Promise.race([back, until(isWaitingFor(/"a" is busy/), 'a has refused it for now')]);
  assert.deepEqual([states(a), states(b)], [['fenced'], ['running']]);

  clock.advance(VERIFY_TIMEOUT_US);
  await Promise.all([migration, back]);
  assert.deepEqual([states(a), states(b)], [['killed', 'running'], ['killed']]);
});

test("the end of a migration ends the destination's head start, so that the VM is polled", async (t) => {
  const { a, b } = await pairWithGuest({ b: { clock: new ManualClock() } });
  t.after(() => stop(a, b));
  await migrate(a, { to: 'b' });
  const [copy] = b.hypervisor.copies.values();
  await until(() => copy?.wasPolled, 'b polls the VM');
});
