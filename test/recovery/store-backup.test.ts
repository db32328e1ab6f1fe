import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { storeBackup } from '../../src/cli/recovery/backup.ts';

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
