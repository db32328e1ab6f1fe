/** The destination of a pre-copy migration. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OpenFixture } from './fixture.ts';
import { Migration, migrate, SLOW } from './migration.ts';

const LOADED = ['setup', 'active', 'completed'];
const STAYING = { ...SLOW, incoming: { 'exit-on-error': false } };

export function destinationBehaviour(open: OpenFixture): void {
  test('a QEMU waiting for an incoming migration accepts one stream, and cannot start an outgoing one', async (t) => {
    const { destination } = await Migration.prepare(open(t));
    assert.equal(await destination.runState(), 'inmigrate');
    assert.equal((await destination.migration()).status, 'setup');
    await destination.refuses('migrate-incoming', { uri: 'unix:/none' }, /already been started/);
    await destination.refuses('migrate', { uri: 'unix:/none' }, /waiting for an incoming/);
  });

  test('a destination QEMU that has loaded the VM stays paused until it receives cont', async (t) => {
    const { destination, returnedTypes } = await (await migrate(open(t))).loaded();
    assert.equal(await destination.runState(), 'paused');
    assert.equal((await destination.migration()).status, 'completed');
    assert.deepEqual([...returnedTypes], [2]);
    await destination.ask('cont');
    assert.deepEqual(destination.events, [...LOADED, 'RESUME']);
  });

  test('a migrated VM can migrate again, and the status then describes the outgoing migration', async (t) => {
    const { destination } = await (await migrate(open(t))).loaded();
    await destination.ask('cont');
    await destination.ask('migrate', { uri: `unix:${destination.fixture.newPath()}` });
    await destination.waitForEvent('failed');
    assert.equal((await destination.migration()).status, 'failed');
    assert.equal(await destination.runState(), 'running');
  });

  test('a cont sent to the destination before the migration runs the VM as soon as it has loaded', async (t) => {
    const migration = await Migration.prepare(open(t));
    const { destination } = migration;
    await destination.ask('cont');
    assert.equal(await destination.runState(), 'inmigrate');
    await (await migration.start()).loaded();
    assert.deepEqual(destination.events, ['setup', 'active', 'RESUME', 'completed']);
  });

  test('cont and then stop, sent to the destination before the migration, leave the loaded VM paused', async (t) => {
    const migration = await Migration.prepare(open(t));
    await migration.destination.ask('cont');
    await migration.destination.ask('stop');
    await (await migration.start()).loaded();
    assert.equal(await migration.destination.runState(), 'paused');
  });

  test('a cont sent to the destination before the migration does not run a VM that was paused at its source', async (t) => {
    const migration = await Migration.prepare(open(t));
    const { source, destination } = migration;
    await destination.ask('cont');
    await source.ask('stop');
    await (await migration.start()).loaded();
    assert.equal(await destination.runState(), 'paused');
    assert.deepEqual(destination.events, LOADED);
  });

  test('a destination whose stream breaks exits, and its log says why', async (t) => {
    const migration = await migrate(open(t), SLOW);
    const { destination } = migration;
    migration.cut();
    await destination.hasExited();
    assert.deepEqual(destination.events, ['setup', 'active', 'failed']);
    assert.match(destination.process.logTail(), /load of migration failed/);
  });

  test('without exit-on-error a failed destination stays alive, reports the error, and never runs the VM', async (t) => {
    const migration = await migrate(open(t), STAYING);
    const { destination } = migration;
    migration.cut();
    await destination.waitForEvent('failed');
    assert.match((await destination.migration())['error-desc'] ?? '', /load of migration failed/);
    await destination.ask('cont');
    assert.equal(await destination.runState(), 'inmigrate');
  });

  test('a stream with a mismatched x-ignore-shared is refused without notifying the source', async (t) => {
    const migration = await migrate(open(t), { ...STAYING, destination: ['x-ignore-shared'] });
    await migration.destination.waitForEvent('failed');
    assert.equal(await migration.destination.runState(), 'inmigrate');
    assert.equal(migration.returned, null);
  });

  test('a destination that fails later in the stream sends an error in SHUT, which fails the source', async (t) => {
    const migration = await migrate(open(t), { ...STAYING, source: ['postcopy-ram'] });
    await migration.destination.waitForEvent('failed');
    await migration.source.waitForEvent('failed');
    assert.equal(migration.returned?.failureStatus, 1);
  });
}
