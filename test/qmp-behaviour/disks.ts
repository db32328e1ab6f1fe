/** The locks on a shared image, and the block commands that copy a local one. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { boot, type Client, poll } from './client.ts';
import type { OpenFixture } from './fixture.ts';
import { migrate } from './migration.ts';

const vm = { hasDisk: true };

export function diskBehaviour(open: OpenFixture): void {
  test('a destination that has loaded does not lock the disk, so the source can resume', async (t) => {
    const { source, destination } = await (await migrate(open(t), { vm })).loaded();
    await source.ask('migrate_cancel');
    await source.waitForEvent('RESUME');
    await destination.refuses('cont', {}, /lock/);
    assert.equal(await destination.runState(), 'paused');
    await source.kill();
    await destination.ask('cont');
  });

  test('a frozen source has released its disk lock, and cannot reacquire it from the destination', async (t) => {
    const migration = await (await migrate(open(t), { vm })).loaded();
    const { source, destination } = migration;
    migration.passShut();
    await source.reaches('postmigrate');
    await source.freeze();
    await destination.ask('blockdev-set-active', { active: true });
    source.process.thaw();
    await source.refuses('cont', {}, /lock/);
    await destination.kill();
    await source.ask('cont');
  });

  test('a paused VM releases its disk lock when its device state is saved for Xen', async (t) => {
    const { source, destination } = await (await migrate(open(t), { vm })).loaded();
    await source.ask('migrate_cancel');
    await source.waitForEvent('RESUME');
    await source.ask('stop');
    await source.ask('xen-save-devices-state', { filename: '/dev/null', live: true });
    await destination.ask('cont');
    await source.refuses('cont', {}, /lock/);
  });

  test('a transaction may be empty, and bitmap names must be unique', async (t) => {
    const qemu = await boot(open(t), vm);
    await qemu.ask('transaction', { actions: [] });
    const bitmap = { node: await topNode(qemu), name: 'a' };
    await qemu.ask('transaction', { actions: [{ type: 'block-dirty-bitmap-add', data: bitmap }] });
    await qemu.refuses('block-dirty-bitmap-add', bitmap, /already exists/);
    await qemu.ask('block-dirty-bitmap-remove', bitmap);
    await qemu.refuses('block-dirty-bitmap-remove', bitmap, /not found/);
  });

  test('a live snapshot puts a new node on top, and the bitmaps stay with the old one', async (t) => {
    const qemu = await boot(open(t), vm);
    const bitmap = { node: await topNode(qemu), name: 'a' };
    await qemu.ask('block-dirty-bitmap-add', bitmap);
    const snapshot = { device: 'vda', 'snapshot-file': qemu.fixture.newPath() };
    await qemu.ask('blockdev-snapshot-sync', snapshot);
    const node = await topNode(qemu);
    await qemu.refuses('block-dirty-bitmap-remove', { ...bitmap, node }, /not found/);
    await qemu.ask('block-dirty-bitmap-remove', bitmap);
  });

  test('only one NBD server can run, and an exported bitmap is disabled and busy', async (t) => {
    const qemu = await boot(open(t), vm);
    const node = await topNode(qemu);
    const bitmap = { node, name: 'a' };
    const exported = { type: 'nbd', id: 'e', name: 'e', 'node-name': node, bitmaps: ['a'] };
    const server = { addr: { type: 'unix', data: { path: qemu.fixture.newPath() } } };
    await qemu.ask('block-dirty-bitmap-add', bitmap);
    await qemu.refuses('block-export-add', exported, /NBD server not running/);
    await qemu.ask('nbd-server-start', server);
    await qemu.refuses('nbd-server-start', server, /already running/);
    await qemu.refuses('block-export-add', exported, /incompatible with readonly export/);
    await qemu.ask('block-dirty-bitmap-disable', bitmap);
    await qemu.ask('block-export-add', exported);
    await qemu.refuses('block-dirty-bitmap-remove', bitmap, /currently in use/);
    await qemu.ask('block-export-del', { id: 'e' });
    const isGone = async () => (await qemu.ask<unknown[]>('query-block-exports')).length === 0;
    await poll(isGone, 'the export stays');
    await qemu.ask('block-dirty-bitmap-remove', bitmap);
    await qemu.ask('nbd-server-stop');
    await qemu.refuses('nbd-server-stop', {}, /not running/);
  });
}

async function topNode(qemu: Client): Promise<string> {
  const drives =
    await qemu.ask<{ device: string; inserted: { 'node-name': string } }[]>('query-block');
  assert.deepEqual(
    drives.map(({ device }) => device),
    ['vda'],
  );
  return drives[0]?.inserted['node-name'] ?? '';
}
