/** The records of a switchover are written before the pause, which then only renames them. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { DiskFile } from '../../../src/ports/disk.ts';
import { Site } from './site.ts';

const PREWRITES = ['fence/m1.tmp~', 'arrival/m1.tmp~'];

function prewritesIn(site: Site): readonly string[] {
  return ['a', 'b'].flatMap((name) => {
    const files = site.answer<readonly DiskFile[]>((done) => site.host(name).disk.list('', done));
    assert.ok(files.ok);
    return files.value.map((file) => file.name).filter((file) => PREWRITES.includes(file));
  });
}

/** Stops the world once both hosts have begun to write their prewrites. */
function migrateUntilPrewritten(site: Site, t: TestContext): () => readonly string[] {
  const writes = ['a', 'b'].map((name) => t.mock.method(site.host(name).disk, 'writeAt'));
  const written = (): readonly string[] =>
    writes
      .flatMap(({ mock }) => mock.calls.map(({ arguments: [file] }) => file))
      .filter((file) => PREWRITES.includes(file));
  site.start('a');
  site.migrate('a', 'b');
  site.exactlyUntil(() => written().length === PREWRITES.length);
  return written;
}

test('the freeze and the arrival are each written once, while the VM still runs', (t) => {
  const site = new Site();
  const written = migrateUntilPrewritten(site, t);
  assert.equal(site.copies(), 'a (b)');
  site.exactlyUntil(() => site.copies() === '(a) b');
  assert.deepEqual(written(), PREWRITES);
});

test('a cancelled migration leaves no prewrite behind', (t) => {
  const site = new Site();
  migrateUntilPrewritten(site, t);
  site.asks<void>('a', (done) => ({ type: 'cancel', migrationId: 'm1', done }));
  site.waits(10);
  assert.deepEqual([site.copies(), prewritesIn(site)], ['a', []]);
});
