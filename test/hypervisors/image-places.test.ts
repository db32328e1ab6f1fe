import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { RealQemuInspector } from '../../src/hypervisors/qemu/real/inspector.ts';
import type { RealLatchedProcess } from '../../src/hypervisors/qemu/real/latched-process.ts';
import { RunDirectoryRecords } from '../../src/hypervisors/qemu/run-directory.ts';
import { writeTpmRecord } from '../../src/hypervisors/qemu/tpm/record.ts';

test("the locations of a VM's disk images and TPM state are cached until one of the VM's records changes", async (t) => {
  const runDirectory = mkdtempSync(join(tmpdir(), 'dwcp-places-'));
  t.after(() => rmSync(runDirectory, { recursive: true }));
  const run = new RunDirectoryRecords(runDirectory);
  const record = {
    qmpPath: '',
    memoryBytes: 4096,
    machine: {},
    args: [],
    sharedDisks: ['/a'],
    monitors: [],
    restoresSettings: true,
  };
  run.writeGuestRecord(record);
  const qemu = { runDirectory, reference: { pid: process.pid } } as RealLatchedProcess;
  const inspector = new RealQemuInspector(qemu, record, true);
  assert.equal(
    (await inspector.imagePathContext()).sharedFiles,
    (await inspector.imagePathContext()).sharedFiles,
  );

  run.writeGuestRecord({ ...record, sharedDisks: ['/b'] });
  assert.deepEqual([...(await inspector.imagePathContext()).sharedFiles], ['/b']);

  writeTpmRecord(runDirectory, {
    process: { pid: 1, startTicks: 1 },
    version: '2.0',
    statePath: '/tpm',
    keys: [],
    handsOverLock: false,
  });
  assert.equal((await inspector.imagePathContext()).tpmDirectory, '/tpm');
});
