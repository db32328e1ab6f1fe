import assert from 'node:assert/strict';
import { test } from 'node:test';
import { refuseHiddenOpenFiles } from '../../src/hypervisors/qemu/checks/open-files.ts';

const NOBODY = 65_534;

test('a process whose open files the agent may not see is refused', async (t) => {
  if (process.geteuid?.() !== 0) return t.skip('needs root');
  await refuseHiddenOpenFiles('vm', process.ppid);
  process.seteuid?.(NOBODY);
  t.after(() => process.seteuid?.(0));
  await assert.rejects(refuseHiddenOpenFiles('vm', process.ppid), /cannot tell which images/);
});
