/** One of four agents lies. The VM still migrates, and anyone can verify which agent lied. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

const DWCP = fileURLToPath(new URL('../../../../bin/dwcp.js', import.meta.url));
const environment = { ...process.env, DWCP_NO_SETUP: '1' };
const run = promisify(execFile);

test('the demo migrates a VM in a cluster with one Byzantine host, and produces verifiable evidence against it', {
  timeout: 300_000,
}, async () => {
  const sizes = ['--size', '64MiB', '--dirty-rate', '40MiB/s', '--election-ms', '1000'];
  const args = [DWCP, 'demo', '--trust', 'none', '--json', ...sizes];
  const { stdout } = await run(process.execPath, args, { env: environment });
  const document = JSON.parse(stdout) as {
    readonly accused: string;
    readonly evidence: { readonly file: string; readonly caFile: string };
    readonly owner: object;
    readonly verified: boolean;
  };
  assert.equal(document.accused, 'd');
  assert.equal(document.verified, true);
  assert.deepEqual(document.owner, { before: 'a', after: 'b', epoch: 2 });
  const { file, caFile } = document.evidence;
  const check = [DWCP, 'evidence', 'check', file, '--ca', caFile, '--json'];
  const verdict = await run(process.execPath, check, { env: environment });
  assert.equal((JSON.parse(verdict.stdout) as { accused: string }).accused, 'd');
});
