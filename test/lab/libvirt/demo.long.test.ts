import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import type { DemoResult } from '../../../src/cli/demo/scenario.ts';
import { checkout } from '../../../src/util/checkout.ts';

test('the demo migrates a domain by the direct path, and virsh shows it only where it runs', async () => {
  const args = [join(checkout, 'bin/dwcp.js'), 'demo', '--guest', 'libvirt', '--json'];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args);
  const { guest, memory, verified, owner, workload } = JSON.parse(stdout) as DemoResult;
  assert.deepEqual(
    [guest, memory, verified, owner.after, workload.invariantHeld],
    ['libvirt', 'direct', true, 'b', true],
  );
  assert.match(stderr, /virsh list on a: no domain\nvirsh list on b: demo/);
});
