import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { whyNoKvm } from '../../src/cli/demo/kvm-trial.ts';
import { fetchDemoQemu } from '../../src/lab/linux-guest.ts';
import { checkout } from '../../src/util/checkout.ts';

const noKvm = await whyNoKvm(await fetchDemoQemu());
const skip = noKvm !== null && `no usable KVM: ${noKvm}`;

test('the demo migrates a VM under KVM on the direct path with default settings', {
  skip,
}, async () => {
  const args = ['demo', '--guest', 'qemu', '--size', '128MiB', '--json'];
  const { stdout } = await promisify(execFile)(
    process.execPath,
    [join(checkout, 'bin/dwcp.js'), ...args],
    { env: { ...process.env, DWCP_NO_SETUP: '1' } },
  );
  const { accel, memory, verified } = JSON.parse(stdout) as Record<string, unknown>;
  assert.deepEqual({ accel, memory, verified }, { accel: 'kvm', memory: 'direct', verified: true });
});
