/** All of it over queue pairs: three agents in the lab's guest, and a live one in there that is compared page by page. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { checkout } from '../../../bench/harness.ts';
import type { DemoDocument } from '../../../src/cli/demo/scenario.ts';

const LAB = join(checkout, 'dist/test/lab/rdma/lab.js');
const LIMIT_SEC = 570;
const WANTED = ['--transport', 'rdma', '--require-transport', '--size', '16MiB'];
/** It writes as fast, and waits for a leader as long, as an emulated machine needs. */
const PACE = ['--dirty-rate', '64KiB/s', '--election-ms', '5000'];

test('the demo moves a live guest over RDMA, and every page of it is verified', {
  timeout: LIMIT_SEC * 1500,
}, async () => {
  const command = ['node', 'bin/dwcp.js', 'demo', ...WANTED, ...PACE, '--json'];
  // Built on the host: nothing is built in there.
  const env = { ...process.env, DWCP_NO_SETUP: '1' };
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [LAB, '--limit', `${LIMIT_SEC}`, '--', ...command],
    { env },
  );
  const moved = JSON.parse(stdout) as DemoDocument;
  console.log(`demo: ${stdout}`);
  assert.equal(moved.verified, true);
  assert.equal(moved.workload.invariantHeld, true);
  assert.deepEqual([moved.owner.before, moved.owner.after], ['a', 'b']);
  assert.deepEqual([moved.transport, moved.transportFallback], ['rdma', null]);
  assert.ok(moved.rdma.directBytes > 8 * 2 ** 20, 'its pages went from region to region');
});
