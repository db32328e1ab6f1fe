import assert from 'node:assert/strict';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { test } from 'node:test';
import {
  missingAppArmorRule,
  newStreamSocket,
} from '../../src/hypervisors/libvirt/real/stream-socket.ts';

test("the socket for a migration stream has a path that libvirt's AppArmor profile allows, and a matching URI", (t) => {
  // As long as /run/libvirt.
  const run = mkdtempSync('/tmp/d');
  t.after(() => rmSync(run, { recursive: true }));
  for (const name of ['web', 'Büro #1 at 100%', 'n'.repeat(63)]) {
    const { path, uri } = newStreamSocket(run, name);
    assert.ok(path.endsWith(`.tunnelmigrate.dest.${name}`) || path.endsWith(`/${name}.pid`), path);
    assert.equal(decodeURIComponent(new URL(uri).pathname), path);
    assert.equal(missingAppArmorRule(run, name), null);
  }
  assert.ok(newStreamSocket(run, 'n'.repeat(240)).path.length < 100);
  assert.equal(
    missingAppArmorRule('/run/libvirt', 'n'.repeat(64)),
    '/run/libvirt/qemu/dwcp/*/stream rw,',
  );
});

test('a symlink in place of the socket directory is not followed', (t) => {
  const run = mkdtempSync('/tmp/d');
  t.after(() => rmSync(run, { recursive: true }));
  mkdirSync(`${run}/qemu/other/valuable`, { recursive: true });
  symlinkSync('other', `${run}/qemu/dwcp`);
  assert.throws(() => newStreamSocket(run, 'web'), /ENOTDIR|ELOOP/);
  assert.deepEqual(readdirSync(`${run}/qemu/other`), ['valuable']);
});
