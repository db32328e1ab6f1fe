/**
 * Checks that third-party programs in the lab's guest find the RDMA device and can transfer data
 * over it.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { until } from '../util/until.ts';
import { labDevice } from './lab-device.ts';

const run = promisify(execFile);
const timeout = 120_000;
const TURNS = '3';

test("the lab's RDMA device has an active port with the largest MTU", { timeout }, async () => {
  const { stdout } = await run('ibv_devinfo', ['-d', labDevice().name]);
  assert.match(stdout, /PORT_ACTIVE/);
  assert.match(stdout, /active_mtu:\s+4096/);
});

test('the RDMA connection manager connects two queue pairs, which can then read and write', {
  timeout,
}, async () => {
  const { address } = labDevice();
  const args = ['-a', address, '-C', TURNS];
  const server = spawn('rping', ['-s', ...args], { stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = once(server, 'exit');
  try {
    await until(async () => {
      assert.equal(server.exitCode, null, 'rping ended before it listened');
      return (await run('rdma', ['resource', 'show', 'cm_id'])).stdout.includes('LISTEN');
    }, 'rping listens');
    const { stdout } = await run('rping', ['-c', '-I', address, ...args, '-v']);
    assert.equal(stdout.match(/ping data: rdma-ping-/g)?.length, Number(TURNS));
    await ended;
  } finally {
    server.kill('SIGKILL');
  }
});
