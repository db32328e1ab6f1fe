/** An agent without root's right to every file stands for one whose file server squashes root. */
import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';

const [VM_USER, VM_GROUP, OTHER_USER] = [64_101, 64_102, 64_103];
const FLUSH_MODULE = new URL('../../src/hypervisors/vmm/handover/flush-file.js', import.meta.url);
const skip = process.geteuid?.() !== 0 && 'it needs root';

/** Returns the agent's complaint, which is empty after a success. */
async function flushImage(t: TestContext, owner: number, group: number): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-squash-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const image = join(directory, 'image');
  writeFileSync(image, 'data', { mode: 0o660 });
  chownSync(image, owner, group);
  const dropPrivileges = `const fd = fs.openSync(process.argv[1], 'r+');
    process.setgroups([${VM_GROUP}]); process.setgid(${VM_USER}); process.setuid(${VM_USER});
    console.log(String(fd)); process.stdin.resume();`;
  const vm = spawn(process.execPath, ['-e', dropPrivileges, image]);
  t.after(() => vm.kill());
  const fd = Number(String(await once(vm.stdout, 'data')));
  const flush = `import('${FLUSH_MODULE}')
    .then(({ flushFileOf }) => flushFileOf(${vm.pid}, '/proc/${vm.pid}/fd/${fd}'))
    .catch(({ message }) => console.log(message))`;
  const squash = '--bounding-set=-dac_override,-dac_read_search';
  const agent = spawnSync('setpriv', [squash, process.execPath, '-e', flush], { encoding: 'utf8' });
  return agent.stdout + agent.stderr;
}

test("an image that root may not open is flushed as the VM's user or group", {
  skip,
}, async (t) => {
  assert.equal(await flushImage(t, VM_USER, OTHER_USER), '');
  assert.equal(await flushImage(t, OTHER_USER, VM_GROUP), '');
});

test('an image that neither root nor the VM may open does not count as flushed', {
  skip,
}, async (t) => {
  assert.match(await flushImage(t, OTHER_USER, OTHER_USER), /as user 64101: .*Permission denied/);
});
