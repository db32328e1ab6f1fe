import assert from 'node:assert/strict';
import { appendFileSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { hasMigrated } from '../../src/hypervisors/libvirt/real/domain-log.ts';

test("a domain counts as migrated from libvirt's log line until it starts again", (t) => {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(root, { recursive: true }));
  const [socket, logs] = [`${root}/run/libvirt/libvirt-sock`, `${root}/var/log/libvirt/qemu`];
  mkdirSync(logs, { recursive: true });
  const after = (line: string): boolean => {
    appendFileSync(`${logs}/vm.log`, `2026-01-05 14:23:45.123+0000: ${line}\n`);
    return hasMigrated(socket, 'vm');
  };
  assert.equal(hasMigrated(socket, 'vm'), false);
  assert.equal(after(`starting up libvirt version: 9.0.0\n${'-device x'.repeat(10_000)}`), false);
  assert.equal(after('shutting down, reason=migrated'), true);
  // The hook has refused a start.
  assert.equal(after('shutting down, reason=failed'), true);
  assert.equal(after('starting up libvirt version: 9.0.0'), false);
  assert.equal(after('shutting down, reason=destroyed'), false);
});
