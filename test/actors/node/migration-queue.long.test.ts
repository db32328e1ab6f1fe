import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { MigrationReceipt } from '../../../src/api.ts';
import { until } from '../../util/until.ts';
import {
  ask,
  connect,
  launch,
  migrate,
  newLog,
  newStorage,
  startTestNode,
  stop,
  type TestNode,
} from './node-world.ts';

const NAMES = ['vm1', 'vm2', 'vm3', 'vm4', 'vm5'];

function migrateAll(node: TestNode, names = NAMES): Promise<MigrationReceipt>[] {
  return names.map((guestName) => {
    return migrate(node, { to: 'b' }, `move-${guestName}`, { guestName, mayWait: true });
  });
}

const waiting = (node: TestNode): readonly string[] =>
  [...node.view.migrations.values()].flatMap(({ guest, isWaiting }) => (isWaiting ? [guest] : []));

const cancel = (node: TestNode, migrationId: string): Promise<void> =>
  ask<void>(node, (done) => ({ type: 'cancel', migrationId, done }));

async function twoNodes(limits: { readonly a: number; readonly b: number }) {
  const log = newLog();
  const storage = newStorage();
  const a = await startTestNode('a', log, storage, undefined, {
    maxConcurrentMigrations: limits.a,
  });
  const b = await startTestNode('b', log, newStorage(), undefined, {
    maxConcurrentMigrations: limits.b,
  });
  for (const name of NAMES) await launch(a, log, name);
  return { log, storage, a, b };
}

it('a migration requested right after startup waits for its link, but fails if the destination is unknown', async () => {
  const { a, b } = await twoNodes({ a: 4, b: 4 });
  const astray = migrate(a, { to: 'z' }, 'astray', { guestName: 'vm2', mayWait: true });
  await assert.rejects(astray, { code: 'ERR_DWCP_PEER_UNREACHABLE' });
  const [migration] = migrateAll(a, ['vm1']);
  await until(() => waiting(a).length === 1, 'it waits');
  connect(a, b);
  assert.equal((await migration)?.to, 'b');
  await stop(a, b);
});

describe('migrations beyond the concurrency limit', () => {
  it('are queued, shown as waiting, and started in request order', async () => {
    const { a, b } = await twoNodes({ a: 1, b: 4 });
    connect(a, b);
    const began: string[] = [];
    a.view.events$.subscribe((event) => {
      if (event.type !== 'migration' || event.status.isWaiting) return;
      if (!began.includes(event.status.guest)) began.push(event.status.guest);
    });
    const migrations = migrateAll(a);
    await until(() => waiting(a).length === 4, 'four wait');
    assert.deepEqual(waiting(a), NAMES.slice(1));
    await Promise.all(migrations);
    assert.deepEqual(began, NAMES);
    assert.deepEqual([a.view.guests.size, b.view.guests.size], [0, 5]);
    await stop(a, b);
  });

  it('wait instead of failing when the destination is at its limit', async () => {
    const { a, b } = await twoNodes({ a: 4, b: 1 });
    connect(a, b);
    const failures: string[] = [];
    a.view.events$.subscribe((event) => {
      if (event.type === 'migration' && event.status.error) failures.push(event.status.guest);
    });
    await Promise.all(migrateAll(a, NAMES.slice(0, 3)));
    assert.deepEqual([a.view.guests.size, b.view.guests.size], [2, 3]);
    assert.deepEqual(failures, [], 'a full destination is no failure');
    await stop(a, b);
  });

  it('can be cancelled while queued, and block a second migration of the same VM', async () => {
    const { a, b } = await twoNodes({ a: 1, b: 4 });
    connect(a, b);
    const migrations = migrateAll(a);
    await until(() => waiting(a).length === 4, 'four wait');
    const again = migrate(a, { to: 'b' }, 'again', { guestName: 'vm3', mayWait: true });
    await assert.rejects(again, { code: 'ERR_DWCP_GUEST_STATE', message: /"vm3".* move-vm3/ });
    const cancelled = assert.rejects(migrations[2] ?? assert.fail(), {
      code: 'ERR_DWCP_CANCELLED',
    });
    await cancel(a, 'move-vm3');
    await cancelled;
    assert.equal(a.view.migrations.get('move-vm3')?.phase, 'cancelled');
    await Promise.all(migrations.filter((_, index) => index !== 2));
    assert.deepEqual([...a.view.guests.keys()], ['vm3']);
    await stop(a, b);
  });

  it('stay queued in order across an agent restart, and start when the link is up again', async () => {
    const { log, storage, a, b } = await twoNodes({ a: 1, b: 4 });
    connect(a, b).drop('prepareRequest');
    for (const migration of migrateAll(a)) migration.catch(() => {});
    await until(() => waiting(a).length === 4, 'four wait');
    await stop(a);
    const again = await startTestNode('a', log, storage, a.hypervisor, {
      maxConcurrentMigrations: 1,
    });
    await until(() => waiting(again).length === 4, 'they wait again');
    assert.deepEqual(waiting(again), NAMES.slice(1));
    connect(again, b);
    await until(() => b.view.guests.size === 4, 'all that waited moved');
    await until(() => again.view.guests.size === 1, 'and left');
    assert.ok(again.view.guests.has('vm1'), 'its move had not come to a round');
    await stop(again, b);
  });
});

describe("migrations that together exceed a link's limit on disks", () => {
  async function crowd(diskCounts: readonly number[]) {
    const log = newLog();
    const start = (id: string) =>
      startTestNode(id, log, newStorage(), undefined, { maxConcurrentMigrations: 8 });
    const [a, b] = [await start('a'), await start('b')];
    for (const [at, count] of diskCounts.entries()) await launch(a, log, `vm${at}`, count);
    const migration = (at: number): Promise<MigrationReceipt> =>
      migrate(a, { to: 'b', verify: 'off' }, `m${at}`, { guestName: `vm${at}`, mayWait: true });
    return { a, b, move: migration };
  }

  it('are queued, and are not overtaken by migrations with fewer disks', async (t) => {
    const { a, b, move: migration } = await crowd([16, 16, 16, 16, 0]);
    t.after(() => stop(a, b));
    connect(a, b).drop('prepareRequest');
    for (const at of [0, 1, 2, 3]) migration(at).catch(() => {});
    await until(() => waiting(a).includes('vm3'), 'the fourth waits');
    migration(4).catch(() => {});
    await until(() => waiting(a).includes('vm4'), 'the small one waits');
    assert.deepEqual(waiting(a), ['vm3', 'vm4']);
    assert.match(a.view.migrations.get('m4')?.reason ?? '', /link to "b" carries as many disks/);
    await cancel(a, 'm0');
    await until(() => waiting(a).length === 0, 'both have begun');
  });

  it('all complete', async (t) => {
    const { a, b, move: migration } = await crowd([16, 16, 16, 16, 16, 16, 16]);
    t.after(() => stop(a, b));
    connect(a, b);
    await Promise.all([0, 1, 2, 3, 4, 5, 6].map(migration));
    assert.equal(b.view.guests.size, 7);
  });

  it('are refused by the destination if the source did not queue them', async (t) => {
    const { a, b } = await crowd([16, 16, 16, 16]);
    t.after(() => stop(a, b));
    connect(a, b).drop('fenced');
    const migrations = [0, 1, 2, 3].map((at) =>
      migrate(a, { to: 'b', verify: 'off' }, `m${at}`, { guestName: `vm${at}` }),
    );
    await assert.rejects(Promise.race(migrations), {
      code: 'ERR_DWCP_LIMIT',
      message: /many disks/,
    });
  });
});

it('a migration held for cutover neither takes a concurrency slot nor limits the bandwidth of other migrations', async () => {
  const { a, b } = await twoNodes({ a: 1, b: 1 });
  connect(a, b);
  const options = { to: 'b', hold: true, holdIntervalMs: 10, maxBandwidth: 1_000 };
  const held = migrate(a, options, 'held', { guestName: 'vm1', mayWait: true });
  await until(() => a.view.isHolding('held') && b.view.isHolding('held'), 'both hosts hold it');
  assert.equal(a.view.bandwidthLimitByPeer.get('b'), 1_000);
  await Promise.all(migrateAll(a, ['vm2']));
  assert.equal(a.view.migrations.get('move-vm2')?.maxBandwidth, 0);
  assert.deepEqual([...b.view.guests.keys()], ['vm2']);
  const other = migrate(a, { to: 'b', hold: true }, 'other', { guestName: 'vm3', mayWait: true });
  await ask<void>(a, (done) => ({ type: 'cutover', migrationId: 'held', done }));
  assert.equal(typeof (await held).cutoverMs, 'number');
  await Promise.all([cancel(a, 'other'), assert.rejects(other, { code: 'ERR_DWCP_CANCELLED' })]);
  await stop(a, b);
});

it('a link at its limit of migrations held for cutover still carries an ordinary migration', async () => {
  const { log, a, b } = await twoNodes({ a: 4, b: 4 });
  connect(a, b);
  const hold = async (guestName: string): Promise<MigrationReceipt> => {
    await launch(a, log, guestName);
    return migrate(a, { to: 'b', hold: true }, guestName, { guestName, mayWait: true });
  };
  const names = Array.from({ length: 20 }, (_, index) => `held${index}`);
  for (const name of names) hold(name).catch(() => {});
  await until(() => names.every((name) => a.view.isHolding(name)), 'all are held');
  await assert.rejects(hold('one-more'), { message: /as many held migrations as it can carry/ });
  await Promise.all(migrateAll(a, ['vm1']));
  await stop(a, b);
});
