/** Post-copy on both ends. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { capabilities, launch } from './client.ts';
import type { OpenFixture } from './fixture.ts';
import { Migration, SLOW, TRICKLE_BYTES_PER_SEC, UNLIMITED_DOWNTIME_MS } from './migration.ts';

const SWITCHED = ['setup', 'active', 'STOP', 'device', 'postcopy-active'];
const PAGE_REQUESTS = [3, 4];

export function postcopyBehaviour(open: OpenFixture): void {
  /** Starts a migration that stays in its first pass. Returns null if the test was skipped. */
  async function begin(t: TestContext): Promise<Migration | null> {
    const parameters = { ...SLOW.parameters, 'max-postcopy-bandwidth': TRICKLE_BYTES_PER_SEC };
    const both = ['postcopy-ram'];
    try {
      const options = { source: both, destination: both, parameters };
      return await (await Migration.prepare(open(t), options)).start();
    } catch (error) {
      if (!/Postcopy is not supported/.test(String(error))) throw error;
      t.skip('QEMU may not use userfaultfd');
      return null;
    }
  }

  /** Takes dwcp's steps: the source's VM is paused first, and the destination gets an early `cont`. */
  async function switchOver(migration: Migration): Promise<void> {
    const { source, destination } = migration;
    await source.ask('stop');
    await destination.ask('cont');
    migration.passShut();
    await source.ask('migrate-start-postcopy');
    await source.waitForEvent('postcopy-active');
    await destination.waitForEvent('RESUME');
  }

  test('post-copy starts only in a migration, and not with x-ignore-shared', async (t) => {
    const qemu = await launch(open(t));
    await qemu.enable('postcopy-ram');
    await qemu.refuses('migrate-start-postcopy', {}, /after migration has been started/);
    await qemu.refuses('migrate-set-capabilities', capabilities('x-ignore-shared'), /compatible/);
  });

  test('in post-copy the destination runs and requests pages, and the source cannot run', async (t) => {
    const migration = await begin(t);
    if (migration === null) return;
    const { source, destination, returnedTypes } = migration;
    await switchOver(migration);
    const hasRequested = (): boolean => PAGE_REQUESTS.some((type) => returnedTypes.has(type));
    await source.fixture.until(hasRequested, 'no page was requested');
    await source.refuses('cont', {}, /not finalized/);
    await source.refuses('migrate_cancel', {}, /cannot cancel/);
    // At the destination these commands concern only a later outgoing migration.
    await destination.ask('migrate_cancel');
    await destination.enable('auto-converge');
    await source.ask('migrate-set-parameters', { 'max-postcopy-bandwidth': 0 });
    await source.reaches('postmigrate');
    await destination.waitForEvent('completed');
    assert.deepEqual(source.events, [...SWITCHED, 'completed']);
    assert.deepEqual(destination.events, [
      'setup',
      'active',
      'postcopy-active',
      'RESUME',
      'completed',
    ]);
  });

  test('a broken stream pauses post-copy on both ends, and the source does not resume', async (t) => {
    const migration = await begin(t);
    if (migration === null) return;
    const { source, destination } = migration;
    await switchOver(migration);
    migration.cut();
    await source.waitForEvent('postcopy-paused');
    await destination.waitForEvent('postcopy-paused');
    await source.refuses('cont', {}, /not finalized/);
    await source.refuses('migrate_cancel', {}, /cannot cancel/);
    assert.deepEqual(source.events, [...SWITCHED, 'postcopy-paused']);
    assert.equal(destination.process.exitError(), null);
  });

  test('a post-copy destination that was not sent cont in advance stays paused until it receives cont', async (t) => {
    const migration = await begin(t);
    if (migration === null) return;
    const { source, destination } = migration;
    await source.ask('migrate-start-postcopy');
    await destination.reaches('paused');
    assert.equal((await destination.migration()).status, 'postcopy-active');
    await destination.ask('cont');
    assert.deepEqual(destination.events, ['setup', 'active', 'postcopy-active', 'RESUME']);
  });

  test('a paused VM whose remaining memory fits the downtime limit migrates by pre-copy, and stays paused', async (t) => {
    const migration = await begin(t);
    if (migration === null) return;
    const { source, destination } = migration;
    await source.ask('stop');
    await destination.ask('cont');
    const unlimited = { 'max-bandwidth': 0, 'downtime-limit': UNLIMITED_DOWNTIME_MS };
    await source.ask('migrate-set-parameters', unlimited);
    await source.waitForEvent('device');
    await source.ask('migrate-start-postcopy');
    await migration.loaded();
    assert.equal(await destination.runState(), 'paused');
    assert.deepEqual(destination.events, ['setup', 'active', 'completed']);
  });
}
