/**
 * Tests the request to systemd for a guest's scope, against a fake busctl that records or refuses
 * it.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { requestScope } from '../../src/hypervisors/process/systemd-scope.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-scope-'));
process.env['PATH'] = directory;
after(() => rmSync(directory, { recursive: true }));

function request(script: string | null): Promise<string | null> {
  const path = join(directory, 'busctl');
  if (script === null) rmSync(path, { force: true });
  else writeFileSync(path, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return new Promise((resolve) => requestScope('guest.scope', 4711, resolve));
}

test("a VM's process is placed in a transient systemd scope in machine.slice", async () => {
  assert.equal(await request(`echo "$@" > ${directory}/args`), null);
  assert.match(
    readFileSync(join(directory, 'args'), 'utf8'),
    /StartTransientUnit \S+ guest\.scope fail 4 PIDs au 1 4711 Slice s machine\.slice .* 0\n$/,
  );
});

test('a refusal by systemd or a missing busctl is returned as a reason, not thrown', async () => {
  const denied = await request('echo "Call failed: Access denied" >&2; exit 1');
  assert.equal(denied, 'systemd did not create a scope: Call failed: Access denied');
  assert.equal(await request(null), 'systemd did not create a scope: busctl: ENOENT');
});
