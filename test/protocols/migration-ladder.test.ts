import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { RoundReport } from '../../src/ports/hypervisor.ts';
import { PRECOPY_ROUNDS_MAX } from '../../src/protocols/migration/convergence.ts';
import { DIRTY_DIP_WINDOW_ROUNDS } from '../../src/protocols/migration/dirty-trend.ts';
import {
  ConvergenceLadder,
  type ConvergenceRemedy,
  type LadderDecision,
} from '../../src/protocols/migration/ladder.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { MigrationWorld, type WorldOptions } from './migration-world/migration-world.ts';

const MB = 1e6;
const MEMORY = 1000 * MB;
/** More rounds than any migration takes: a throttle has a limit on rounds of its own. */
const ROUNDS_MAX = 2 * PRECOPY_ROUNDS_MAX + 20;

/**
 * A minimal model of a guest and its link. The effect of each escalation step is generated
 * randomly.
 */
interface Trace {
  /** The dirty rates of consecutive rounds, repeated cyclically. */
  readonly dirtyBytesPerSec: readonly number[];
  readonly wireBytesPerSec: number;
  /**
   * The factors by which encoding and extra streams multiply the throughput. Null if the step is
   * unavailable.
   */
  readonly codecGain: number | null;
  readonly streamsGain: number | null;
  readonly canThrottle: boolean;
  readonly maxDowntimeMs: number;
  readonly maxDowntimeCeilingMs: number;
  readonly throttlePercentMax: number;
  readonly mayPostcopy?: boolean;
}

interface Ending {
  readonly decision: LadderDecision;
  readonly rounds: number;
  /** The dirty bytes remaining after each round. */
  readonly left: readonly number[];
  /** The time to send the last remainder at the measured rate. */
  readonly neededMs: number;
  readonly ladder: ConvergenceLadder;
  readonly helps: readonly ConvergenceRemedy[];
}

const UNSUPPORTED: Outcome<void> = failed(new DwcpError('ERR_DWCP_UNSUPPORTED', 'not here'));

function run(trace: Trace): Ending {
  const ladder = new ConvergenceLadder(trace);
  const helps: ConvergenceRemedy[] = [];
  const left: number[] = [];
  let wire = trace.wireBytesPerSec;
  let speed = 1;
  let toSend = MEMORY;
  let rate = 0;
  for (let round = 1; ; round += 1) {
    assert.ok(round <= ROUNDS_MAX, 'it always ends');
    const elapsedUs = Math.max(1, Math.round((toSend / wire) * 1e6));
    const dirties = trace.dirtyBytesPerSec[round % trace.dirtyBytesPerSec.length] ?? 0;
    const dirty = dirties * speed;
    const remainingBytes = Math.min(MEMORY, Math.round((dirty * elapsedUs) / 1e6));
    left.push(remainingBytes);
    let decision = ladder.decideAfterRound({
      round,
      sentBytes: toSend,
      elapsedUs,
      remainingBytes,
      dirtyBytesPerSec: dirty,
      maxBytesPerSec: 0,
      stopped: false,
    });
    while (decision.action === 'help') {
      const { help } = decision;
      helps.push(help);
      const factor = help.type === 'compress' ? trace.codecGain : trace.streamsGain;
      const isDone = help.type === 'throttle' ? trace.canThrottle : factor !== null;
      if (help.type !== 'throttle') wire *= factor ?? 1;
      else if (trace.canThrottle) speed = 1 - help.percent / 100;
      const { next } = ladder.onConvergenceMeasureDone(isDone ? succeeded(undefined) : UNSUPPORTED);
      if (next === null) break;
      decision = next;
    }
    // On a real link a smaller round measures only latency, so the ladder must not go by it.
    if (toSend >= 2 ** 20) rate = (toSend / elapsedUs) * 1e6;
    const neededMs = remainingBytes === 0 ? 0 : Math.ceil((remainingBytes / rate) * 1000);
    const ending = { decision, rounds: round, left, neededMs, ladder, helps };
    if (decision.action !== 'round' && decision.action !== 'help') return ending;
    toSend = Math.max(4096, remainingBytes);
  }
}

const gain = fc.option(fc.double({ min: 0.5, max: 4, noNaN: true }), { nil: null });
const traces: fc.Arbitrary<Trace> = fc
  .record({
    dirtyBytesPerSec: fc.array(fc.integer({ min: 0, max: 2000 * MB }), {
      minLength: 1,
      maxLength: 8,
    }),
    wireBytesPerSec: fc.integer({ min: 1 * MB, max: 2000 * MB }),
    codecGain: gain,
    streamsGain: gain,
    canThrottle: fc.boolean(),
    maxDowntimeMs: fc.integer({ min: 0, max: 1000 }),
    more: fc.integer({ min: 0, max: 2000 }),
    throttlePercentMax: fc.constantFrom(0, 20, 60, 99),
  })
  .map(({ more, ...rest }) => ({ ...rest, maxDowntimeCeilingMs: rest.maxDowntimeMs + more }));

const HOPELESS: Trace = {
  dirtyBytesPerSec: [1200 * MB],
  wireBytesPerSec: 1000 * MB,
  maxDowntimeMs: 300,
  codecGain: null,
  streamsGain: null,
  canThrottle: true,
  maxDowntimeCeilingMs: 300,
  throttlePercentMax: 0,
};

describe('escalation of convergence measures', () => {
  it('learns the fixed latency of a round from nearly empty rounds', () => {
    const ladder = new ConvergenceLadder({
      maxDowntimeMs: 300,
      maxDowntimeCeilingMs: 300,
      throttlePercentMax: 0,
    });
    const round = { dirtyBytesPerSec: 0.5 * MB, maxBytesPerSec: 0, stopped: false };
    const first = { round: 1, sentBytes: 100 * MB, elapsedUs: 10e6, remainingBytes: 0.8 * MB };
    assert.equal(ladder.decideAfterRound({ ...round, ...first }).action, 'round');
    const second = { round: 2, sentBytes: 0.8 * MB, elapsedUs: 60_000, remainingBytes: 0.25 * MB };
    assert.equal(ladder.decideAfterRound({ ...round, ...second }).action, 'stopAndCopy');
  });

  it('estimates the link rate from a small second round if the first round sent nothing', () => {
    const ladder = new ConvergenceLadder({
      maxDowntimeMs: 300,
      maxDowntimeCeilingMs: 300,
      throttlePercentMax: 0,
    });
    const round = {
      elapsedUs: 5_000,
      remainingBytes: 72_000,
      dirtyBytesPerSec: 0,
      maxBytesPerSec: 0,
      stopped: false,
    };
    assert.equal(ladder.decideAfterRound({ ...round, round: 1, sentBytes: 0 }).action, 'round');
    const second = ladder.decideAfterRound({ ...round, round: 2, sentBytes: 72_000 });
    assert.equal(second.action, 'stopAndCopy');
  });

  it('always terminates, and never pauses a VM for longer than the downtime limit', () => {
    fc.assert(
      fc.property(traces, (trace) => {
        const { decision, neededMs, ladder } = run(trace);
        assert.ok(ladder.maxDowntimeMs >= trace.maxDowntimeMs);
        assert.ok(ladder.maxDowntimeMs <= trace.maxDowntimeCeilingMs);
        if (decision.action === 'abort') return;
        assert.ok(neededMs <= ladder.maxDowntimeMs, `${neededMs} ms, ${ladder.maxDowntimeMs} ms`);
      }),
      { numRuns: 2000 },
    );
  });

  it('switches over at a minimum of dirty memory, or after waiting long enough for one', () => {
    fc.assert(
      fc.property(traces, (trace) => {
        const { decision, left, neededMs, ladder } = run(trace);
        // A throttled VM would pay for the wait.
        if (ladder.throttle.percent > 0) return;
        if (decision.action !== 'stopAndCopy' || neededMs <= 8) return;
        const last = left.at(-1) ?? 0;
        const least = Math.min(...left.slice(-DIRTY_DIP_WINDOW_ROUNDS));
        const isLow = last <= least * 1.1;
        const waited = left.length > DIRTY_DIP_WINDOW_ROUNDS;
        assert.ok(isLow || waited, left.join(' '));
      }),
      { numRuns: 2000 },
    );
  });

  it('estimates the link rate only from rounds that had data to send', () => {
    const limits = { maxDowntimeMs: 300, maxDowntimeCeilingMs: 300, throttlePercentMax: 0 };
    const ladder = new ConvergenceLadder(limits);
    const round = { elapsedUs: 1e5, dirtyBytesPerSec: 0, maxBytesPerSec: 0, stopped: false };
    const first = { ...round, round: 1, sentBytes: 64 * MB, remainingBytes: 80 * MB };
    assert.equal(ladder.decideAfterRound(first).action, 'round');
    // Nothing was sent, because the destination already had every page.
    const second = { ...round, round: 2, sentBytes: 0, remainingBytes: 73_728 };
    assert.equal(ladder.decideAfterRound(second).action, 'stopAndCopy');
  });

  it('switches over a periodic workload when its dirty memory is lowest', () => {
    // The guest is quiet in every fourth round, which leaves little to send. The next round leaves
    // a lot again.
    const breath = [900, 900, 900, 100].map((rate) => rate * MB);
    const found = run({ ...HOPELESS, dirtyBytesPerSec: breath });
    assert.equal(found.decision.action, 'stopAndCopy');
    const lows = found.left.slice(-DIRTY_DIP_WINDOW_ROUNDS);
    assert.ok((found.left.at(-1) ?? 0) <= Math.min(...lows) * 1.1, found.left.join(' '));
    assert.deepEqual(found.helps, [], 'nothing else was needed');
  });

  it('applies its measures in order', () => {
    const ladder = { throttlePercentMax: 60, maxDowntimeCeilingMs: 400 };
    const {
      decision,
      helps,
      ladder: used,
    } = run({
      ...HOPELESS,
      dirtyBytesPerSec: [9000 * MB],
      codecGain: 1,
      streamsGain: 1,
      ...ladder,
    });
    assert.equal(decision.action, 'abort');
    assert.deepEqual(helps, [
      ...[{ type: 'compress' }, { type: 'streams' }],
      { type: 'throttle', percent: 60 },
    ]);
    assert.deepEqual(used.steps, [
      'compress more',
      'more streams',
      'throttle the vCPUs by 60 %',
      '400 ms of downtime instead of 300 ms',
    ]);
    assert.ok(decision.action === 'abort');
    assert.equal(decision.error.code, 'ERR_DWCP_NOT_CONVERGING');
    assert.match(decision.error.message, /tried: compress more; more streams/);
  });

  it('uses post-copy as the last resort instead of aborting, if post-copy is allowed', () => {
    const raised = { ...HOPELESS, maxDowntimeCeilingMs: 301, dirtyBytesPerSec: [9000 * MB] };
    const { decision, ladder } = run({ ...raised, mayPostcopy: true });
    assert.equal(decision.action, 'postcopy');
    assert.deepEqual(ladder.steps.slice(-2), ['301 ms of downtime instead of 300 ms', 'post-copy']);
    assert.match(decision.reason, /^post-copy: \d+ rounds did not get below/);
    assert.equal(run(raised).decision.action, 'abort');
  });

  it('takes the measures that slow no VM as early whether or not a throttle is allowed', () => {
    const [allowed, forbidden] = [99, 0].map((throttlePercentMax) =>
      run({ ...HOPELESS, codecGain: 3, throttlePercentMax }),
    );
    assert.deepEqual(forbidden?.left, allowed?.left);
  });

  it('stops as soon as a measure helps', () => {
    const compressed = run({ ...HOPELESS, codecGain: 3, throttlePercentMax: 99 });
    assert.equal(compressed.decision.action, 'stopAndCopy');
    assert.deepEqual(compressed.helps, [{ type: 'compress' }, { type: 'streams' }]);
    const slowed = run({ ...HOPELESS, throttlePercentMax: 99 });
    assert.equal(slowed.decision.action, 'stopAndCopy');
    assert.deepEqual(slowed.helps.slice(2), [{ type: 'throttle', percent: 95 }]);
  });

  it('neither throttles the VM nor raises the downtime limit if the operator allows neither', () => {
    const { decision, helps, ladder } = run(HOPELESS);
    assert.equal(decision.action, 'abort');
    assert.deepEqual(
      helps.map(({ type }) => type),
      ['compress', 'streams'],
    );
    assert.equal(ladder.maxDowntimeMs, 300);
    assert.match(ladder.steps.join('\n'), /compress more: not possible, not here/);
  });

  it('does not retry throttling a VM that cannot be throttled', () => {
    const { helps } = run({ ...HOPELESS, canThrottle: false, throttlePercentMax: 99 });
    assert.equal(helps.filter(({ type }) => type === 'throttle').length, 1);
  });

  it('raises the downtime limit only to what the smallest remainder needs, not to the ceiling', () => {
    const found = run({
      ...HOPELESS,
      dirtyBytesPerSec: [1000 * MB],
      wireBytesPerSec: 1000 * MB,
      maxDowntimeCeilingMs: 5000,
    });
    assert.equal(found.decision.action, 'stopAndCopy');
    assert.equal(found.ladder.maxDowntimeMs, 1100);
    assert.match(found.decision.reason, /^1100 ms of downtime instead of 300 ms: 3 rounds did not/);
  });
});

describe('a source that escalates convergence measures', () => {
  const stuck: RoundReport = {
    sentPages: 25_600,
    remainingBytes: 100 * 2 ** 20,
    elapsedUs: 1e6,
    stopped: false,
  };
  const world = (options: Partial<WorldOptions>): MigrationWorld =>
    new MigrationWorld({ verify: 'off', pageCount: 1_000, roundReport: () => stuck, ...options });

  it('aborts the migration if no measure can be applied, and leaves the VM running', () => {
    const moved = world({ helped: () => UNSUPPORTED });
    while (moved.advance(0));
    assert.equal(moved.settledBy, 'stayed');
    assert.equal(moved.source.failure?.code, 'ERR_DWCP_NOT_CONVERGING');
    assert.match(moved.source.failure?.message ?? '', /tried: compress more: not possible/);
    assert.deepEqual(moved.guest.copies, { source: 'running', destination: 'absent' });
  });

  it('continues once a measure helps, and records the measures that it tried', () => {
    let slowed = false;
    const moved = world({
      roundReport: () => (slowed ? { ...stuck, remainingBytes: 4096 } : stuck),
      helped: (help) => {
        slowed ||= help.type === 'throttle';
        return help.type === 'throttle' ? succeeded(undefined) : UNSUPPORTED;
      },
      asked: { throttlePercentMax: 50, maxDowntimeCeilingMs: 300 },
    });
    while (moved.advance(0));
    assert.equal(moved.settledBy, 'moved');
    assert.equal(moved.source.triedConvergenceMeasures.at(-1), 'throttle the vCPUs by 50 %');
  });

  it('handles a cancel and a link failure while it waits for a measure to apply', () => {
    for (const fault of ['cancel', 'cut'] as const) {
      const moved = world({});
      while (!moved.source.reason.startsWith('compress more: ')) assert.ok(moved.advance(0));
      if (fault === 'cancel') moved.inject('cancel');
      else moved.linkDown();
      for (let turn = 0; turn < 5; turn += 1) moved.advance(0);
      if (fault === 'cut') moved.linkUp();
      while (moved.advance(0));
      assert.equal(moved.settledBy, 'stayed');
      assert.equal(moved.guest.copies.source, 'running');
    }
  });
});
