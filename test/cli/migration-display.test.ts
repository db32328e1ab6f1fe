import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MigrationProgress, MoveCheck } from '../../src/api.ts';
import { describeMigrationCheck, describeProgress } from '../../src/cli/migration-display.ts';
import { STATUS } from '../agent/samples.ts';

const MIB = 2 ** 20;
const copying: MigrationProgress = {
  ...STATUS,
  isWaiting: false,
  phase: 'precopy',
  round: 2,
  goodputBytesPerSec: 100 * MIB,
  remainingBytes: 50 * MIB,
  etaMs: { low: 500, high: 900 },
  reason: 'why',
};

test('progress shows rates while memory is being copied', () => {
  assert.equal(
    describeProgress(copying),
    'precopy at 100 MiB/s, round 2, 50.0 MiB left, ETA 0.5-0.9 s: why',
  );
});

test('the phases after pre-copy are shown with plain names and without stale rates', () => {
  const phases = ['stopAndCopy', 'committing', 'completed'] as const;
  assert.deepEqual(
    phases.map((phase) => describeProgress({ ...copying, phase })),
    ['final copy: why', 'switchover: why', 'done: why'],
  );
});

test('the dry run output for a VM with a copied disk lists data path, disk, size and time, with no warning', () => {
  const check: MoveCheck = {
    guest: 'vm',
    from: 'a',
    to: 'b',
    memory: 'direct',
    memoryReason: null,
    disks: [{ name: 'vda', format: 'raw', sizeBytes: 100 * MIB, usedBytes: 50 * MIB }],
    totalBytes: 200 * MIB,
    wouldWait: false,
    bytesPerSec: 100 * MIB,
    dirtyBytesPerSec: null,
    totalMs: 2000,
    warnings: [],
  };
  assert.deepEqual(describeMigrationCheck(check).split('\n'), [
    'vm can move a -> b',
    'memory  direct path (shared RAM)',
    'disk    vda, 50.0 MiB',
    'size    200 MiB before compression',
    'time    about 2.0 s at 100 MiB/s',
  ]);
});
