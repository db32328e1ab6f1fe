import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DirtyTrackedMemory,
  PageRounds,
  type PageRoundsOptions,
} from '../../src/hypervisors/pages/rounds.ts';
import { createPageSet } from '../../src/native.ts';
import type { RoundReport } from '../../src/ports/hypervisor.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const ROUND_US = 1000;

function openRounds(): PageRounds {
  let nowUs = 0;
  const memory = {
    host: { createPageSet, randomBytes: Buffer.alloc, nowUs: () => nowUs },
    region: { sizeBytes: 4096 },
    tracker: {
      scan: (_pages: unknown, _state: unknown, done: Completion<unknown>) =>
        done(succeeded({ elapsedUs: 0 })),
    },
  };
  const sendPages = (_options: unknown, onEvent: (event: object) => void) => ({
    send: () => {
      nowUs += ROUND_US;
      onEvent({ type: 'acked' });
    },
  });
  return new PageRounds(
    memory as unknown as DirtyTrackedMemory,
    { link: { sendPages } } as unknown as PageRoundsOptions,
  );
}

test('the VM counts as running until the start of the last round before its pause, and no longer', async () => {
  for (const [catchUpRounds, delayUs] of [
    [0, 0],
    [3, 2 * ROUND_US],
  ] as const) {
    const rounds = openRounds();
    await toPromise((done) => rounds.round(done));
    rounds.notePauseRequested();
    for (let count = 0; count < catchUpRounds; count += 1) {
      await toPromise((done) => rounds.round(done));
      rounds.noteNotPausedYet();
    }
    // QEMU has paused the VM, but reports that only after it has flushed its disks.
    await toPromise((done) => rounds.round(done));
    const report = await toPromise<RoundReport>((done) => rounds.sendLastRound(done));
    assert.equal(report.pauseDelayUs, delayUs);
  }
});
