import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { valueIfPresent } from '../../src/hypervisors/host/record-file.ts';
import { RunDirectoryRecords } from '../../src/hypervisors/qemu/run-directory.ts';

test('the oldest run directory opens, and has its migration settings reset once', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-old-run-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const stored = { qmpPath: '/qmp', memoryBytes: 4096, machine: {}, args: [], sharedDisks: [] };
  writeFileSync(join(directory, 'guest.json'), JSON.stringify(stored));
  const run = new RunDirectoryRecords(directory);
  const read = () => valueIfPresent(run.guest()) ?? assert.fail('the record opens');
  assert.deepEqual(read(), { ...stored, monitors: [], restoresSettings: false });
  assert.equal(run.pauseCause(), 'stopped');
  run.upgrade(read());
  assert.equal(run.savedMigrationSettings(), 'unknown');
  run.forgetMigrationSettings();
  run.upgrade(read());
  assert.equal(run.savedMigrationSettings(), null);
});
