import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { storeBackup } from '../../src/cli/recovery/backup.ts';
import { encodeBackup } from './backup-text.ts';

test('a backup without a quorum is written beside an existing one, and fails', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'backup.json');
  storeBackup(file, 'first', false);
  storeBackup(file, 'current', true);
  assert.throws(() => storeBackup(file, 'lagging', false), { code: 'ERR_DWCP_NO_QUORUM' });
  assert.equal(readFileSync(file, 'utf8'), 'current');
  assert.equal(readFileSync(`${file}.no-quorum`, 'utf8'), 'lagging');
});

test("a backup keeps another cluster's that it replaces, which may be the only one", (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const file = join(directory, 'backup.json');
  const of = (cluster: string, takenAtMs: number) => encodeBackup({ cluster, takenAtMs, vms: [] });
  const kept = [of('a1', 1), of('a1', 2), of('b2', 3), of('b2', 4)].map((text) =>
    storeBackup(file, text, true),
  );
  assert.deepEqual(kept, [undefined, undefined, `${file}.a1`, undefined]);
  assert.equal(readFileSync(`${file}.a1`, 'utf8'), of('a1', 2));
  assert.equal(readFileSync(file, 'utf8'), of('b2', 4));
});
