/**
 * Runs the demo over RDMA inside the lab: three agents migrate a running guest, which is verified
 * page by page.
 */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import type { DemoResult } from '../../../src/cli/demo/scenario.ts';
import { checkout } from '../../../src/util/checkout.ts';

const LAB = join(checkout, 'dist/test/lab/rdma/lab.js');
const LIMIT_SEC = 570;
const WANTED = ['--transport', 'rdma', '--require-transport', '--size', '16MiB'];
/** A dirty rate and an election timeout that suit a slow, emulated machine. */
const PACE = ['--dirty-rate', '64KiB/s', '--election-ms', '5000'];

test('the demo migrates a running VM over RDMA, and every page is verified', {
  timeout: LIMIT_SEC * 1500,
}, async () => {
  const command = ['node', 'bin/dwcp.js', 'demo', ...WANTED, ...PACE, '--json'];
  // The checkout was built on the host, so skip the setup inside the lab.
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [LAB, '--limit', `${LIMIT_SEC}`, '--', ...command],
    { env },
  );
  const migrationSummary = JSON.parse(stdout) as DemoResult;
  console.log(`demo: ${stdout}`);
  assert.equal(migrationSummary.verified, true);
  assert.equal(migrationSummary.workload.invariantHeld, true);
  assert.deepEqual([migrationSummary.owner.before, migrationSummary.owner.after], ['a', 'b']);
  assert.deepEqual(
    [migrationSummary.transport, migrationSummary.transportFallback],
    ['rdma', null],
  );
  assert.ok(
    migrationSummary.rdma.directBytes > 8 * 2 ** 20,
    'its pages went from region to region',
  );
});
