import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import { NO_RDMA, RDMA_ADDRESS } from './device.ts';

const CHECK = 'build/rdma/verbs-check';

test('queue pairs of two processes carry bytes both ways, and each failure case has the expected result', {
  skip: NO_RDMA,
}, () => {
  const { status, stdout, stderr } = spawnSync(CHECK, [RDMA_ADDRESS ?? '', '64'], {
    encoding: 'utf8',
    timeout: 240_000,
  });
  assert.equal(status, 0, `${stdout}${stderr}`);
  const passed = [...stdout.matchAll(/^ok ([^:]+):/gm)].map(([, name]) => name);
  assert.deepEqual(passed, [
    'both ways',
    'budget',
    'many pairs',
    'peer killed',
    'wrong key',
    'beyond the ring',
    'flush',
    'revoked',
    'not ready',
    'key revoked',
    'little to lock',
    'nothing to lock',
  ]);
  console.log(stdout);
});

test('without an RDMA device the verbs check fails and reports the missing device', {
  skip: NO_RDMA === false && 'this host has an RDMA device',
}, () => {
  const { status, stderr } = spawnSync(CHECK, [], { encoding: 'utf8', timeout: 60_000 });
  assert.equal(status, 1);
  assert.match(stderr, /RDMA/);
});
