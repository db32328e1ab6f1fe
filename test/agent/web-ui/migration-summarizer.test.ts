/** How the web UI describes a migration across successive status samples. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MigrationSummarizer } from '../../../src/agent/web-ui/migration-summarizer.ts';
import type { MigrationStatus } from '../../../src/api.ts';
import { RECEIPT, STATUS } from '../samples.ts';

const MIB = 2 ** 20;
const running: MigrationStatus = {
  ...STATUS,
  phase: 'precopy',
  round: 2,
  totalBytes: 1000 * MIB,
  remainingBytes: 500 * MIB,
  goodputBytesPerSec: 100 * MIB,
  dirtyBytesPerSec: 50 * MIB,
  reason: 'sending',
};

test('a converging migration shows an ETA range around remaining bytes divided by the net transfer rate', () => {
  const { sentence, endsInMs } = new MigrationSummarizer().tell(running, 0);
  assert.ok(endsInMs !== null && endsInMs.low < 10_000 && endsInMs.high > 10_000);
  assert.equal(sentence, 'Ends in 6 to 20 s.');
});

test('a VM that dirties memory almost as fast as the link sends it is shown as not converging, with both rates', () => {
  const told = new MigrationSummarizer().tell({ ...running, dirtyBytesPerSec: 95 * MIB }, 0);
  assert.match(told.sentence, /^Does not converge: the guest writes 95.0 MiB\/s.* 100 MiB\/s/);
  assert.equal(told.endsInMs, null);
});

test('a stalled migration shows how long it has made no progress, until more bytes are acknowledged', () => {
  const teller = new MigrationSummarizer();
  teller.tell(running, 0);
  assert.match(teller.tell(running, 9_000).sentence, /^Ends in/);
  assert.equal(teller.tell(running, 12_000).sentence, 'No progress for 12 s: sending');
  const moved = { ...running, ackedBytes: running.ackedBytes + 1 };
  assert.match(teller.tell(moved, 13_000).sentence, /^Ends in/);
});

test('the progress bar never moves backwards when the VM dirties more memory', () => {
  const teller = new MigrationSummarizer();
  const shares = [900, 200, 700, 150, 999].map(
    (left) => teller.tell({ ...running, remainingBytes: left * MIB }, 0).share,
  );
  assert.deepEqual(shares, [0.1, 0.8, 0.8, 0.85, 0.85]);
});

test('a finished migration shows its duration and downtime, or its error and hint', () => {
  const moved: MigrationStatus = { ...running, phase: 'completed', receipt: RECEIPT };
  assert.equal(
    new MigrationSummarizer().tell(moved, 0).sentence,
    'Migrated in 1.2 s with 42 ms of downtime.',
  );
  const error = { code: 'ERR_DWCP_NO_ROOM', message: 'host b is full', hint: 'Free some.' };
  const failed: MigrationStatus = { ...running, phase: 'failed', error };
  assert.equal(new MigrationSummarizer().tell(failed, 0).sentence, 'host b is full. Free some.');
});

test('the progress bar advances in the first round, and a zero transfer rate at the destination is not shown as a stall', () => {
  assert.equal(new MigrationSummarizer().tell({ ...running, round: 0 }, 0).share, 0.5);
  const arriving = { ...running, side: 'destination', goodputBytesPerSec: 0 } as const;
  const teller = new MigrationSummarizer();
  for (const nowMs of [0, 60_000]) assert.match(teller.tell(arriving, nowMs).sentence, /^Sending/);
});
