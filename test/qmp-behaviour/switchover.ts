/** The capabilities that give dwcp control of the switchover. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OpenFixture } from './fixture.ts';
import { migrate, SLOW, UNLIMITED_DOWNTIME_MS } from './migration.ts';

const WAITING = ['setup', 'active', 'STOP', 'pre-switchover'];
const CONTINUE = { state: 'pre-switchover' };

export function switchoverBehaviour(open: OpenFixture): void {
  test('pause-before-switchover holds back the device state until migrate-continue', async (t) => {
    const migration = await migrate(open(t), { source: ['pause-before-switchover'] });
    const { source, destination } = migration;
    await source.waitForEvent('pre-switchover');
    assert.equal(await source.runState(), 'finish-migrate');
    assert.equal(await destination.runState(), 'inmigrate');
    await source.ask('migrate-continue', CONTINUE);
    await migration.loaded();
    await source.refuses('migrate-continue', CONTINUE, /expected state: device/);
    assert.deepEqual(source.events, [...WAITING, 'device']);
  });

  test('a cancel in pre-switchover resumes the VM', async (t) => {
    const { source } = await migrate(open(t), { source: ['pause-before-switchover'] });
    await source.waitForEvent('pre-switchover');
    await source.ask('migrate_cancel');
    await source.waitForEvent('cancelled');
    assert.deepEqual(source.events, [...WAITING, 'cancelling', 'RESUME', 'cancelled']);
  });

  test('a stream that breaks in pre-switchover is noticed only after migrate-continue', async (t) => {
    const migration = await migrate(open(t), { source: ['pause-before-switchover'] });
    const { source, destination } = migration;
    await source.waitForEvent('pre-switchover');
    migration.cut();
    await destination.hasExited();
    assert.equal((await source.migration()).status, 'pre-switchover');
    await source.ask('migrate-continue', CONTINUE);
    await source.waitForEvent('RESUME');
    assert.deepEqual(source.events, [...WAITING, 'device', 'failed', 'RESUME']);
  });

  test('without a switchover-ack QEMU repeats pre-copy passes until the VM is paused', async (t) => {
    const migration = await migrate(open(t), { source: ['switchover-ack'] });
    const { source } = migration;
    await source.fixture.until(() => source.passes.length > 5, 'no passes');
    assert.deepEqual(source.events, ['setup', 'active']);
    await source.ask('stop');
    await migration.loaded();
    assert.equal(await source.runState(), 'finish-migrate');
  });

  test('a cont before the switchover undoes a stop, so QEMU resumes the VM on its own after a failure', async (t) => {
    const migration = await migrate(open(t), SLOW);
    const { source } = migration;
    await source.ask('stop');
    await source.ask('cont');
    const unlimited = { 'max-bandwidth': 0, 'downtime-limit': UNLIMITED_DOWNTIME_MS };
    await source.ask('migrate-set-parameters', unlimited);
    await migration.loaded();
    migration.cut();
    await source.reaches('running');
    assert.deepEqual(source.events.slice(2), [
      'STOP',
      'RESUME',
      'STOP',
      'device',
      'failed',
      'RESUME',
    ]);
  });

  test('a destination with the switchover-ack capability sends the acknowledgement immediately', async (t) => {
    const both = ['switchover-ack'];
    const migration = await (await migrate(open(t), { source: both, destination: both })).loaded();
    assert.deepEqual([...migration.returnedTypes].sort(), [2, 7]);
  });

  test('x-ignore-shared leaves shared RAM out of the stream', async (t) => {
    const totals: number[] = [];
    for (const both of [[], ['x-ignore-shared']]) {
      const options = { vm: { hasSharedRam: true }, source: both, destination: both };
      const { source } = await (await migrate(open(t), options)).loaded();
      totals.push((await source.migration()).ram?.['total'] ?? Number.NaN);
    }
    const [whole = 0, rest = 0] = totals;
    assert.ok(rest < whole / 10, `${rest} of ${whole} bytes`);
  });
}
