import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DirtyTrackedMemory,
  PageRounds,
  type PageRoundsOptions,
} from '../../src/hypervisors/pages/rounds.ts';
import { createPageSet } from '../../src/native.ts';
import type { RoundReport } from '../../src/ports/hypervisor.ts';
import type { PageSet } from '../../src/ports/memory.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

const ROUND_US = 1000;

function openRounds(clock = { nowUs: 0 }, write = (_pages: PageSet): void => {}): PageRounds {
  const memory = {
    host: { createPageSet, randomBytes: Buffer.alloc, nowUs: () => clock.nowUs },
    region: { sizeBytes: 256 * 4096 },
    tracker: {
      scan: (pages: PageSet, _state: unknown, done: Completion<unknown>) => {
        write(pages);
        done(succeeded({ elapsedUs: 0 }));
      },
    },
  };
  const sendPages = (_options: unknown, onEvent: (event: object) => void) => ({
    counters: () => ({ pendingPages: 0, zeroPages: 0 }),
    send: () => {
      clock.nowUs += ROUND_US;
      onEvent({ type: 'acked' });
    },
  });
  return new PageRounds(
    memory as unknown as DirtyTrackedMemory,
    { link: { sendPages } } as unknown as PageRoundsOptions,
  );
}

const SLICES = 16;

/** A VM that writes to page 0 once, during the first round. Each slice is one page. */
function roundsOnDisks(disks: { drainUs: number; isDirect: boolean; sendUs?: number }) {
  const seen = { drains: 0, sentPages: [] as number[] };
  let [nowUs, nextPage, hasWritten] = [0, 0, false];
  const memory = {
    host: { createPageSet, randomBytes: Buffer.alloc, nowUs: () => nowUs },
    region: { sizeBytes: SLICES * 4096 },
    tracker: {
      trackNextSlice: (into: PageSet, _holes: unknown, done: Completion<unknown>) => {
        into.addRange(nextPage++, 1);
        setImmediate(done, succeeded({ pagesLeft: SLICES - nextPage, skippedPages: 0 }));
      },
      scan: (into: PageSet, _state: unknown, done: Completion<unknown>) => {
        if (!hasWritten) into.addRange(0, 1);
        hasWritten = true;
        done(succeeded({ elapsedUs: 0 }));
      },
    },
    disks: {
      mayUseDirectIo: () => disks.isDirect,
      drain: (done: Completion<void>) => {
        seen.drains += 1;
        nowUs += disks.drainUs;
        done(succeeded(undefined));
      },
    },
  };
  const sendPages = (_options: unknown, onEvent: (event: object) => void) => ({
    send: (pages: PageSet) => {
      seen.sentPages.push(...pages.firstPages(SLICES));
      nowUs += disks.sendUs ?? ROUND_US;
      setImmediate(onEvent, { type: 'acked' });
    },
  });
  const rounds = new PageRounds(
    memory as unknown as DirtyTrackedMemory,
    { link: { sendPages } } as unknown as PageRoundsOptions,
  );
  return { rounds, seen };
}

test('disks are drained only for direct I/O, and seldom if that stalls the guest', async () => {
  for (const [disks, drains, lastRoundPages] of [
    [{ isDirect: false, drainUs: 500_000 }, 0, 0],
    [{ isDirect: true, drainUs: 100 }, SLICES + 3, 0],
    // The page that was sent without a drain must be sent again in the pause.
    [{ isDirect: true, drainUs: 500_000 }, 2, 1],
    [{ isDirect: true, drainUs: 500_000, sendUs: 100_000 }, 2 + 3, 0],
  ] as const) {
    const { rounds, seen } = roundsOnDisks(disks);
    await toPromise((done) => rounds.round(done));
    assert.deepEqual(seen.sentPages, [...Array(SLICES).keys()]);
    for (let count = 0; count < 3; count += 1) await toPromise((done) => rounds.round(done));
    const last = await toPromise<RoundReport>((done) => rounds.sendLastRound(done));
    assert.deepEqual([seen.drains, last.sentPages], [drains, lastRoundPages]);
  }
});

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

test('the dirty rate includes the pause between rounds, whether or not a round meets a write', async () => {
  const clock = { nowUs: 0 };
  const writesBeforeScan = [0, 0, 128, 0, 126, 2];
  let nextPage = 0;
  const rounds = openRounds(clock, (pages) => {
    const count = writesBeforeScan.shift() ?? 0;
    if (count > 0) pages.addRange(nextPage, count);
    nextPage += count;
  });
  await toPromise((done) => rounds.round(done));
  while (writesBeforeScan.length > 0) {
    clock.nowUs += 1_000_000 - ROUND_US;
    await toPromise((done) => rounds.round(done));
    assert.equal(rounds.progress().dirtyBytesPerSec, 128 * 4096);
  }
});

test('the dirty rate includes the time of slow scans, during which the guest writes too', async () => {
  const clock = { nowUs: 0 };
  let nextPage = 0;
  // The two scans and the sending take a second together.
  const rounds = openRounds(clock, (pages) => {
    clock.nowUs += (1_000_000 - ROUND_US) / 2;
    pages.addRange(nextPage, 32);
    nextPage += 32;
  });
  for (let count = 0; count < 3; count += 1) await toPromise((done) => rounds.round(done));
  assert.equal(rounds.progress().dirtyBytesPerSec, 64 * 4096);
});
