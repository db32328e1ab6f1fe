import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import {
  type ConvergenceInput,
  decideConvergence,
  PRECOPY_ROUNDS_MAX,
  STALLED_ROUNDS_MAX,
} from '../../src/protocols/migration/convergence.ts';
import {
  DIRTY_DIP_WINDOW_ROUNDS,
  DirtyTrendTracker,
} from '../../src/protocols/migration/dirty-trend.ts';

const MB = 1e6;

function input(
  remaining: readonly number[],
  changes: Partial<ConvergenceInput> = {},
): ConvergenceInput {
  const rounds = new DirtyTrendTracker();
  const trend = remaining.map((bytes) => rounds.add(bytes)).at(-1);
  assert.ok(trend !== undefined);
  return {
    round: remaining.length,
    sentBytes: 1000 * MB,
    elapsedUs: 1e6,
    dirtyBytesPerSec: 100 * MB,
    maxBytesPerSec: 0,
    maxDowntimeMs: 300,
    stopped: false,
    emptyRoundMs: 0,
    remainingBytes: remaining.at(-1) ?? 0,
    trend,
    ...changes,
  };
}

describe('the convergence decision', () => {
  it('runs another round while the remaining memory needs more downtime than allowed', () => {
    const decision = decideConvergence(input([500 * MB]));
    assert.equal(decision.action, 'round');
    assert.equal(decision.predictedDowntimeMs, 500);
    assert.match(
      decision.reason,
      /477 MiB left would need 500 ms of downtime, above the limit of 300 ms/,
    );
  });

  it("uses the link's current rate limit, not the rate of a round from before the limit was set", () => {
    const limited = decideConvergence(input([100 * MB], { maxBytesPerSec: 200 * MB }));
    assert.equal(limited.action, 'round');
    assert.equal(limited.predictedDowntimeMs, 500);
    const roomy = decideConvergence(input([100 * MB], { maxBytesPerSec: 5000 * MB }));
    assert.equal(roomy.predictedDowntimeMs, 100);
  });

  it('runs extra rounds below the downtime limit while they still help, then switches over', () => {
    assert.equal(decideConvergence(input([100 * MB])).action, 'round');
    const last = decideConvergence(input([80 * MB, 20 * MB, 5 * MB]));
    assert.equal(last.action, 'stopAndCopy');
  });

  it('leaves a margin below the limit while rounds shrink, even for a throttled VM', () => {
    const actionAfter = (...left: number[]) =>
      decideConvergence(
        input(
          left.map((each) => each * MB),
          { needsOnlyToFit: true },
        ),
      ).action;
    assert.equal(actionAfter(400, 280), 'round');
    assert.equal(actionAfter(400, 140), 'stopAndCopy');
    assert.equal(actionAfter(290, 280), 'stopAndCopy');
  });

  it('skips an extra round if the remainder takes less than half the time of an empty round', () => {
    const left = [80 * MB, 20 * MB];
    assert.equal(decideConvergence(input(left, { emptyRoundMs: 5 })).action, 'round');
    assert.equal(decideConvergence(input(left, { emptyRoundMs: 90 })).action, 'stopAndCopy');
    const muchOfIt = decideConvergence(input([400 * MB, 40 * MB], { emptyRoundMs: 10_000 }));
    assert.equal(muchOfIt.action, 'round', 'never more than a tenth of what is allowed');
  });

  it('switches over immediately if the hypervisor paused the VM by itself', () => {
    assert.equal(decideConvergence(input([900 * MB], { stopped: true })).action, 'stopAndCopy');
  });

  it('waits a limited time for the dirty memory to return to a recent minimum', () => {
    const busy = { dirtyBytesPerSec: 900 * MB };
    const high = decideConvergence(input([500 * MB, 60 * MB, 250 * MB], busy));
    assert.equal(high.action, 'round');
    assert.match(high.reason, /left only 57\.2 MiB: waiting for another dip/);
    const low = decideConvergence(input([500 * MB, 60 * MB, 250 * MB, 62 * MB], busy));
    assert.equal(low.action, 'stopAndCopy');
    const worse = [60 * MB, ...Array.from({ length: DIRTY_DIP_WINDOW_ROUNDS }, () => 250 * MB)];
    const over = decideConvergence(input(worse, busy));
    assert.equal(over.action, 'stopAndCopy', 'the low point is too long ago');
    const late = decideConvergence(
      input([60 * MB, 250 * MB], { ...busy, round: PRECOPY_ROUNDS_MAX }),
    );
    assert.equal(late.action, 'stopAndCopy');
  });

  it('reports a stall after rounds that fluctuate without reaching a new minimum', () => {
    const series = [800 * MB];
    for (let more = 0; more < STALLED_ROUNDS_MAX; more += 1) {
      assert.equal(decideConvergence(input(series)).action, 'round');
      series.push((more % 2 === 0 ? 1200 : 790) * MB);
    }
    const decision = decideConvergence(input(series, { dirtyBytesPerSec: 1200 * MB }));
    assert.equal(decision.action, 'stalled');
    assert.match(decision.reason, /3 rounds did not get below 763 MiB/);
    assert.equal(decision.etaMs, null, 'no estimate for what cannot end');
  });

  it('reports a stall if the remaining memory shrinks too slowly to finish', () => {
    const series = [900 * MB, 700 * MB];
    assert.equal(decideConvergence(input(series)).action, 'round');
    assert.equal(decideConvergence(input(series, { round: PRECOPY_ROUNDS_MAX })).action, 'stalled');
  });

  it('estimates the remaining time as a range, from the link rate to the link rate minus the dirty rate', () => {
    assert.deepEqual(decideConvergence(input([100 * MB])).etaMs, { low: 100, high: 112 });
  });
});
