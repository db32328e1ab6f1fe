import assert from 'node:assert/strict';
import { test } from 'node:test';
import { refuseHiddenOpenFiles } from '../../src/hypervisors/qemu/checks/open-files.ts';
import { runAsNobody } from '../util/nobody.ts';

const AGENT = `
import { refuseHiddenOpenFiles } from '${new URL('../../src/hypervisors/qemu/checks/open-files.js', import.meta.url)}';
await refuseHiddenOpenFiles('vm', process.ppid).catch(({ message }) => console.log(message));`;

test('a process whose open files the agent may not see is refused', async (t) => {
  if (process.geteuid?.() !== 0) return t.skip('needs root');
  await refuseHiddenOpenFiles('vm', process.ppid);
  assert.match(await runAsNobody(AGENT), /cannot tell which images/);
});
