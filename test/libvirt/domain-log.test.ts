import assert from 'node:assert/strict';
import { appendFileSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { exitCauseOf } from '../../src/hypervisors/libvirt/real/domain-log.ts';

test("libvirt's log says why a domain's QEMU ended, until it starts again", (t) => {
  const root = mkdtempSync(join(tmpdir(), 'dwcp-'));
  t.after(() => rmSync(root, { recursive: true }));
  const [socket, logs] = [`${root}/run/libvirt/libvirt-sock`, `${root}/var/log/libvirt/qemu`];
  mkdirSync(logs, { recursive: true });
  const after = (line: string): string => {
    appendFileSync(`${logs}/vm.log`, `2026-01-05 14:23:45.123+0000: ${line}\n`);
    return exitCauseOf(socket, 'vm');
  };
  assert.equal(exitCauseOf(socket, 'vm'), 'unknown');
  assert.equal(
    after(`starting up libvirt version: 9.0.0\n${'-device x'.repeat(10_000)}`),
    'unknown',
  );
  assert.equal(after('shutting down, reason=migrated'), 'migrated');
  // The hook has refused a start.
  assert.equal(after('shutting down, reason=failed'), 'migrated');
  assert.equal(after('starting up libvirt version: 9.0.0'), 'unknown');
  assert.equal(after('shutting down, reason=crashed'), 'unknown');
  for (const reason of ['shutdown', 'destroyed']) {
    after('starting up libvirt version: 9.0.0');
    assert.equal(after(`shutting down, reason=${reason}`), 'shutDown');
  }
});
