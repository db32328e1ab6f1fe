/** When a VM is throttled, and by how much: against a model of a guest, and in a whole migration. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { ConvergenceLadder } from '../../src/protocols/migration/ladder.ts';
import { DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { MigrationWorld, type WorldOptions } from './migration-world/migration-world.ts';

const MB = 1e6;
const LINK_BYTES_PER_SEC = 5 * MB;
const UNSUPPORTED = failed<void>(new DwcpError('ERR_DWCP_UNSUPPORTED', 'not here'));

interface Scene {
  /** The guest writes to random places in this much memory. The first round sends twice as much. */
  readonly workingSetBytes: number;
  /** Its write rate, as a multiple of the link's rate. */
  readonly load: number;
  /** Each write changes one of this many parts of a page, and only changed parts travel again. */
  readonly partsPerPage?: number;
  /** The link stands still for this many seconds in these rounds. */
  readonly stallSecByRound?: Readonly<Record<number, number>>;
  readonly throttlePercentMax?: number;
  readonly refusesThrottle?: boolean;
  readonly canAddStreams?: boolean;
  /** Its writes are sampled, from this round on. */
  readonly firstSampledRound?: number;
  /** From this round on, its load is a hundredth. */
  readonly firstQuietRound?: number;
  /** It also rewrites this much memory all the time. */
  readonly hotBytes?: number;
}

function migrate(scene: Scene) {
  const { workingSetBytes, partsPerPage = 1, hotBytes = 0, throttlePercentMax = 99 } = scene;
  const limits = { maxDowntimeMs: 300, maxDowntimeCeilingMs: 300, throttlePercentMax };
  const ladder = new ConvergenceLadder(limits);
  const dirtied = (writtenBytes: number): number =>
    workingSetBytes * (1 - Math.exp(-writtenBytes / workingSetBytes));
  /** The throttle during each round. */
  const percents: number[] = [];
  let [sentBytes, wireBytes, totalWireBytes] = [2 * workingSetBytes, 2 * workingSetBytes, 0];
  for (let round = 1; ; round += 1) {
    assert.ok(round < 100, 'it always ends');
    const { percent } = ladder.throttle;
    percents.push(percent);
    totalWireBytes += wireBytes;
    const seconds = wireBytes / LINK_BYTES_PER_SEC + (scene.stallSecByRound?.[round] ?? 0);
    const load = scene.load / (round >= (scene.firstQuietRound ?? Infinity) ? 100 : 1);
    const writtenIn = (sec: number): number =>
      load * LINK_BYTES_PER_SEC * (1 - percent / 100) * sec;
    const unthrottledHotBytes = percent === 0 ? hotBytes : 0;
    const costOf = (sec: number): number =>
      dirtied(writtenIn(sec) / partsPerPage) + unthrottledHotBytes;
    const remainingBytes = dirtied(writtenIn(seconds)) + unthrottledHotBytes;
    const windows = Array.from({ length: 13 }, (_, at) => 0.4 * 2 ** at)
      .filter((sec) => sec <= seconds)
      .map((sec) => ({ lengthUs: sec * 1e6, wireBytes: costOf(sec) }));
    const writes = { windows, rewrittenShare: 0, linkBytesPerSec: LINK_BYTES_PER_SEC };
    let decision = ladder.decideAfterRound({
      round,
      sentBytes,
      wireBytes,
      remainingBytes,
      elapsedUs: seconds * 1e6,
      dirtyBytesPerSec: remainingBytes / seconds,
      maxBytesPerSec: 0,
      stopped: false,
      ...(round >= (scene.firstSampledRound ?? Infinity) && { writes }),
    });
    while (decision.action === 'help') {
      const { type } = decision.help;
      const isTaken =
        type === 'throttle' ? !scene.refusesThrottle : type === 'streams' && scene.canAddStreams;
      const { next } = ladder.onConvergenceMeasureDone(
        isTaken ? succeeded(undefined) : UNSUPPORTED,
      );
      decision = next ?? { ...decision, action: 'round' };
    }
    if (decision.action !== 'round')
      return { hasMoved: decision.action === 'stopAndCopy', percents, totalWireBytes };
    [sentBytes, wireBytes] = [remainingBytes, costOf(seconds)];
  }
}

const isNeverThrottled = (scene: Scene): boolean =>
  [scene, { ...scene, firstSampledRound: 1 }].every(
    (each) => !migrate(each).percents.some(Boolean),
  );
const workingSets = fc.integer({ min: 4 * MB, max: 4000 * MB });
const loadsUpTo = (max: number) => fc.double({ min: 0.01, max, noNaN: true });

describe('the throttle', () => {
  it('begins after the second round of repeated pages, and ends a migration in a few more', () => {
    for (const load of [4, 8, 24]) {
      const { hasMoved, percents, totalWireBytes } = migrate({ workingSetBytes: 24 * MB, load });
      assert.ok(hasMoved);
      assert.equal(percents.lastIndexOf(0), 2, percents.join(' '));
      assert.ok(percents.length <= 8, percents.join(' '));
      assert.ok(totalWireBytes < 6.5 * 24 * MB, `${totalWireBytes} bytes`);
    }
  });

  it('begins after the first round if the writes are sampled, and then sends the hot pages less than twice', () => {
    for (const load of [2, 8, 24]) {
      const scene = { workingSetBytes: 24 * MB, load, firstSampledRound: 1, canAddStreams: true };
      const { hasMoved, percents, totalWireBytes } = migrate(scene);
      assert.deepEqual([hasMoved, percents.lastIndexOf(0)], [true, 0], percents.join(' '));
      assert.ok(totalWireBytes < 4 * 24 * MB, `${totalWireBytes} bytes`);
    }
  });

  it('waits until only the small hot part of a large working set is left', () => {
    const scene = { workingSetBytes: 4000 * MB, load: 0.2, hotBytes: 10 * MB };
    const { hasMoved, percents } = migrate({ ...scene, firstSampledRound: 1 });
    assert.ok(hasMoved && percents.lastIndexOf(0) >= 3, percents.join(' '));
  });

  it('is lifted when the guest calms down', () => {
    const scene = {
      workingSetBytes: 4000 * MB,
      load: 20,
      firstSampledRound: 1,
      firstQuietRound: 2,
    };
    const { hasMoved, percents } = migrate(scene);
    assert.ok(hasMoved);
    assert.deepEqual(percents.slice(0, 3).map(Boolean), [false, true, false]);
  });

  it('takes less from a guest that writes less', () => {
    const peaks = [1.2, 1.5, 24].map((load) =>
      Math.max(...migrate({ workingSetBytes: 1000 * MB, load }).percents),
    );
    assert.deepEqual(
      peaks.map((percent) => Math.floor(percent / 10)),
      [7, 8, 9],
      peaks.join(' '),
    );
  });

  it('moves every guest that the strongest throttle slows enough, and keeps within its limit', () => {
    const limits = fc.constantFrom(30, 80, 99);
    fc.assert(
      fc.property(workingSets, loadsUpTo(100), limits, (workingSetBytes, load, limit) => {
        const { hasMoved, percents } = migrate({
          workingSetBytes,
          load,
          throttlePercentMax: limit,
        });
        assert.ok(Math.max(...percents) <= limit);
        assert.ok(hasMoved || load * (1 - limit / 100) > 0.7, percents.join(' '));
      }),
      { numRuns: 1000 },
    );
  });

  it('spares a guest that converges by itself, whichever round is held up and for how long', () => {
    const stalls = fc.tuple(fc.integer({ min: 1, max: 8 }), fc.integer({ min: 0, max: 600 }));
    fc.assert(
      fc.property(workingSets, loadsUpTo(0.75), stalls, (workingSetBytes, load, [round, sec]) =>
        isNeverThrottled({ workingSetBytes, load, stallSecByRound: { [round]: sec } }),
      ),
      { numRuns: 2000 },
    );
  });

  it('spares a guest that dirties pages far faster than the link, but changes little of each', () => {
    fc.assert(
      fc.property(workingSets, loadsUpTo(11), (workingSetBytes, load) =>
        isNeverThrottled({ workingSetBytes, load, partsPerPage: 16 }),
      ),
      { numRuns: 1000 },
    );
  });

  it('that a VM refuses costs it no migration that succeeds without one', () => {
    const stalls = fc.array(fc.integer({ min: 0, max: 20 }), { maxLength: 8 });
    fc.assert(
      fc.property(workingSets, loadsUpTo(1.2), stalls, (workingSetBytes, load, stallSecByRound) => {
        const scene = { workingSetBytes, load, stallSecByRound, canAddStreams: true };
        const before = migrate({ ...scene, throttlePercentMax: 0 });
        return !before.hasMoved || migrate({ ...scene, refusesThrottle: true }).hasMoved;
      }),
      { numRuns: 2000 },
    );
  });
});

describe('a source whose VM needs a throttle', () => {
  /** The VM converges in its second throttled round. `steps` lists what happens to it. */
  function throttledWorld(options: Partial<WorldOptions> = {}) {
    const steps: string[] = [];
    const roundsSinceThrottle = (): number =>
      steps.lastIndexOf('throttle') > steps.lastIndexOf('easeThrottle')
        ? steps.length - 1 - steps.lastIndexOf('throttle')
        : 0;
    const world = new MigrationWorld({
      verify: 'after',
      pageCount: 1_000,
      asked: { throttlePercentMax: 50 },
      roundReport: () => ({
        sentPages: 25_600,
        elapsedUs: 3e6,
        stopped: false,
        remainingBytes: roundsSinceThrottle() < 2 ? 25_600 * 4096 : 0,
      }),
      helped: ({ type }) => (type === 'throttle' ? succeeded(undefined) : UNSUPPORTED),
      tamper: (effect) => {
        if (['round', 'easeThrottle', 'stopAndCopy'].includes(effect.type)) steps.push(effect.type);
        if (effect.type === 'help' && effect.help.type === 'throttle') steps.push('throttle');
        if (effect.type === 'earlyDigests') steps.push('compare');
        return [effect];
      },
      ...options,
    });
    return { world, steps };
  }

  it('compares its memory only once the rest fits, and reports the throttle', () => {
    const { world, steps } = throttledWorld({ canResend: true });
    while (world.advance(0));
    assert.equal(steps.join(' '), 'round round throttle round round compare round stopAndCopy');
    const { throttledMs, throttledPercent } = world.source.throttleTotals;
    assert.deepEqual([world.settledBy, throttledMs > 0, throttledPercent], ['moved', true, 50]);
  });

  it('takes more than 95 % for a minute at most, even within a round, and then gives up', () => {
    const percents: number[] = [];
    let isInStrongRound = false;
    const { world } = throttledWorld({
      asked: { throttlePercentMax: 99 },
      roundReport: () => ({
        sentPages: 25_600,
        elapsedUs: 3e6,
        stopped: false,
        remainingBytes: 1e8,
      }),
      tamper: (effect) => {
        if (effect.type === 'help' && effect.help.type === 'throttle')
          percents.push(effect.help.percent);
        if (effect.type === 'round') isInStrongRound = (percents.at(-1) ?? 0) > 95;
        if (effect.type === 'easeThrottle') percents.push(effect.percent);
        if (effect.type === 'setTimer' && effect.id === 'throttle')
          assert.ok(effect.atUs <= world.nowUs + 60e6);
        return [effect];
      },
    });
    while (!isInStrongRound) assert.ok(world.advance(0));
    const strongThrottles = percents.length;
    world.fireTimers();
    assert.deepEqual(percents.slice(strongThrottles), [95]);
    while (world.advance(0));
    assert.deepEqual(percents.slice(strongThrottles), [95]);
    assert.match(world.source.failure?.message ?? '', /95 %, the most after 60 s above that/);
  });

  it('lifts it while the link is down, also if it was only being applied', () => {
    for (const lastStep of ['throttle', 'round']) {
      const { world, steps } = throttledWorld();
      while (!steps.includes('throttle') || steps.at(-1) !== lastStep) assert.ok(world.advance(0));
      world.linkDown();
      for (let turn = 0; turn < 5; turn += 1) world.advance(0);
      assert.equal(steps.at(-1), 'easeThrottle');
      world.linkUp();
      while (world.advance(0));
      assert.equal(world.settledBy, 'moved');
    }
  });
});
