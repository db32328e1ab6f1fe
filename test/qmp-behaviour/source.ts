/** The source of a pre-copy migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boot, type Client, capabilities, poll } from './client.ts';
import type { OpenFixture } from './fixture.ts';
import { Migration, migrate, SLOW } from './migration.ts';

const SWITCHED = ['setup', 'active', 'STOP', 'device'];

export function sourceBehaviour(open: OpenFixture): void {
  test('the source QEMU switches over on its own, and completes only when it receives SHUT on the return path', async (t) => {
    const migration = await (await migrate(open(t))).loaded();
    const { source } = migration;
    assert.equal(await source.runState(), 'finish-migrate');
    assert.deepEqual(source.events, SWITCHED);
    await source.refuses('cont', {}, /not finalized/);
    const { status, ram } = await source.migration();
    assert.deepEqual([status, ram?.['remaining'], ram?.['page-size']], ['device', 0, 4096]);
    assert.deepEqual(
      source.passes,
      source.passes.map((_, index) => index + 1),
    );
    assert.equal(source.passes.length, ram?.['dirty-sync-count']);
    migration.passShut();
    await source.reaches('postmigrate');
    assert.deepEqual(source.events, [...SWITCHED, 'completed']);
  });

  test('QEMU does not prevent a source VM from running at the same time as its destination', async (t) => {
    const migration = await (await migrate(open(t))).loaded();
    const { source, destination } = migration;
    migration.passShut();
    await source.reaches('postmigrate');
    await source.refuses('migrate', { uri: 'unix:/none' }, /paused due to previous migration/);
    await destination.ask('cont');
    await source.ask('cont');
    assert.deepEqual(
      [await source.runState(), await destination.runState()],
      ['running', 'running'],
    );
  });

  test('a source QEMU that loses its return path resumes its VM on its own', async (t) => {
    const migration = await (await migrate(open(t))).loaded();
    migration.cut();
    await migration.source.waitForEvent('RESUME');
    assert.deepEqual(migration.source.events, [...SWITCHED, 'failed', 'RESUME']);
  });

  test('a frozen source QEMU that lost its return path resumes its VM as soon as it is thawed', async (t) => {
    const migration = await (await migrate(open(t))).loaded();
    const { source, destination } = migration;
    await source.runState();
    await source.freeze();
    migration.cut();
    await destination.ask('cont');
    assert.deepEqual(source.events, SWITCHED);
    source.process.thaw();
    await source.waitForEvent('RESUME');
  });

  test('a stop command after the switchover does not prevent the source QEMU from resuming its VM', async (t) => {
    const migration = await (await migrate(open(t))).loaded();
    await migration.source.ask('stop');
    assert.equal(await migration.source.runState(), 'finish-migrate');
    migration.cut();
    await migration.source.waitForEvent('RESUME');
  });

  test('a VM that was paused before the switchover is paused again after a failure', async (t) => {
    const migration = await Migration.prepare(open(t));
    const { source } = migration;
    await source.ask('stop');
    await (await migration.start()).loaded();
    assert.equal(await source.runState(), 'finish-migrate');
    migration.cut();
    await source.reaches('paused');
    assert.deepEqual(source.events, ['STOP', 'setup', 'active', 'device', 'failed']);
  });

  test('a cancel after the switchover resumes the VM, and may end as a failure', async (t) => {
    const { source } = await (await migrate(open(t))).loaded();
    await source.ask('migrate_cancel');
    await source.waitForEvent('RESUME');
    assert.deepEqual(source.events.slice(0, SWITCHED.length), SWITCHED);
    assert.match(await endOfCancel(source), /cancelling RESUME cancelled$|failed RESUME$/);
  });

  test('during a migration only parameters can be changed, and a cancel does not affect the VM', async (t) => {
    const { source } = await migrate(open(t), SLOW);
    await source.refuses('migrate', { uri: 'unix:/none' }, /migration process in progress/);
    await source.refuses('migrate-set-capabilities', capabilities('xbzrle'), /in progress/);
    await source.refuses('migrate-continue', { state: 'pre-switchover' }, /expected state: active/);
    await source.ask('migrate-set-parameters', { 'max-cpu-throttle': 50 });
    assert.ok(((await source.migration()).ram?.['remaining'] ?? 0) > 0);
    await source.ask('migrate_cancel');
    assert.match(
      await endOfCancel(source),
      /^setup active (cancelling cancelled|(cancelling )?failed)$/,
    );
    await source.enable('xbzrle');
  });

  test('a stream that breaks during a pre-copy pass fails the migration, and the VM keeps running', async (t) => {
    const migration = await migrate(open(t), SLOW);
    const { source } = migration;
    migration.cut();
    await source.waitForEvent('failed');
    assert.equal(await source.runState(), 'running');
    assert.deepEqual(source.events, ['setup', 'active', 'failed']);
  });

  test('the migrate command succeeds although no destination listens, and the failure arrives as an event', async (t) => {
    const fixture = open(t);
    const source = await boot(fixture);
    await source.enable('events');
    await source.ask('migrate', { uri: `unix:${fixture.newPath()}` });
    await source.waitForEvent('failed');
    assert.deepEqual(source.events, ['setup', 'failed']);
    assert.match((await source.migration())['error-desc'] ?? '', /Failed to connect/);
  });

  test('without the capability "events" a migration emits no migration events', async (t) => {
    const fixture = open(t);
    const source = await boot(fixture);
    await source.ask('migrate', { uri: `unix:${fixture.newPath()}` });
    await poll(async () => (await source.migration()).status === 'failed', 'it never fails');
    assert.deepEqual(source.events, []);
  });
}

/**
 * Returns all events once a cancelled migration is over. It may end as `failed`, because QEMU
 * closes the return path first.
 */
async function endOfCancel({ fixture, events }: Client): Promise<string> {
  const isOver = (): boolean => events.includes('cancelled') || events.includes('failed');
  await fixture.until(isOver, 'the migration goes on');
  return events.join(' ');
}
