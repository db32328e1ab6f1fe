/**
 * Post-copy in the pure state machines: which host may run the guest, and when the source is no
 * longer needed.
 */

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { SourceEffect, SourceInput } from '../../src/protocols/migration/source.ts';
import type { Timed } from '../../src/protocols/migration/types.ts';
import { DwcpError, failed } from '../../src/util/errors.ts';
import { fc } from '../util/fast-check.ts';
import { isGate } from '../util/gate.ts';
import { check } from './migration-scenes.ts';
import { GONE } from './migration-world/migration-script.ts';
import {
  FAULTS,
  type Fault,
  MigrationWorld,
  type WorldOptions,
} from './migration-world/migration-world.ts';

function newWorld(options: Partial<WorldOptions> = {}): MigrationWorld {
  return new MigrationWorld({ verify: 'off', pageCount: 64, postcopy: true, ...options });
}

function heal(world: MigrationWorld): void {
  world.inject('quorum');
  for (let turn = 0; turn < 50; turn += 1) {
    while (world.advance(0));
    if (world.isSettled) break;
    world.revive();
    world.linkUp();
    while (world.advance(0));
    world.fireTimers();
  }
}

/**
 * A schedule in which the source learns of the commit only after a later claim has been applied.
 */
const CLAIMED_BEHIND_THE_COMMIT: (number | Fault)[] = [
  ...Array<number>(41).fill(0),
  ...(['linkDown', 0, 4, 'claim', 2, 0, 0] as const),
];

/** Injects the fault at each step of a migration in turn, and calls `judge` on each result. */
function failAtEachStep(fault: Fault, judge: (world: MigrationWorld, story: string) => void): void {
  let count = 0;
  for (; ; count += 1) {
    const world = newWorld();
    for (let step = 0; step < count; step += 1) world.advance(0);
    if (world.settledBy !== null) break;
    world.inject(fault);
    heal(world);
    check(world);
    judge(world, world.trace.join('\n'));
  }
  assert.ok(count > 25, `a migration has steps to fail at, saw ${count}`);
}

describe('a non-converging VM with post-copy allowed', () => {
  it('stays at the source if its QEMU may miss writes, unless verification is off', () => {
    for (const [verify, host] of [
      ['after', 'source'],
      ['off', 'destination'],
    ] as const) {
      const world = newWorld({ verify, mayMissWrites: true });
      heal(world);
      check(world);
      assert.equal(world.guest.copies[host], 'running');
    }
  });

  it('migrates in this order: pause, record, commit, resume, send the remaining pages, destroy the source', () => {
    const world = newWorld();
    while (world.advance(0));
    check(world);
    assert.equal(world.settledBy, 'moved');
    assert.deepEqual(world.guest.copies, { source: 'killed', destination: 'running' });
    assert.deepEqual(world.source.triedConvergenceMeasures.at(-1), 'post-copy');
    assert.ok(world.isSettled);
    const order = ['stores fence/m1', '-> fenced', 'stores arrival/m1', 'starts post-copy'];
    const rest = ['the devices arrive', 'the last page arrives', 'source releases'];
    const found = [...order, ...rest].map((what) => {
      return world.trace.findIndex((line) => line.includes(what));
    });
    assert.ok(!found.includes(-1), world.trace.join('\n'));
    assert.deepEqual(
      found,
      found.toSorted((a, b) => a - b),
    );
  });

  it('does not wait for a memory verification that is impossible, even if one was requested', () => {
    const world = newWorld({ verify: 'after' });
    while (world.advance(0));
    check(world);
    assert.equal(world.settledBy, 'moved');
    assert.equal(world.destination, null, 'its session is over as well');
  });

  it('is discarded at the destination if QEMU refuses to run it there', () => {
    const world = newWorld();
    while (world.destination?.phase !== 'resuming') assert.ok(world.advance(0));
    const outcome = failed<never>(new DwcpError('ERR_DWCP_QMP', 'Failed to get "write" lock'));
    const effects = world.destination.step({ type: 'resumed', outcome, nowUs: 0 });
    assert.ok(effects.some(({ type }) => type === 'discard'));
  });

  it('stays on the source with a non-convergence error once post-copy is disallowed', () => {
    const stalled = { sentPages: 100, remainingBytes: 2 ** 40, elapsedUs: 1000, stopped: false };
    const world = newWorld({ postcopy: false, roundReport: () => stalled });
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.source.failure?.code, 'ERR_DWCP_NOT_CONVERGING');
    assert.equal(world.guest.copies.source, 'running');
  });

  for (const fault of ['linkDown', 'cancel', 'noQuorum', 'timer'] as const) {
    it(`runs on exactly one host with all its memory after ${fault} at any step`, () =>
      failAtEachStep(fault, (world, story) => {
        assert.ok(world.isSettled, story);
        assert.equal(world.guest.runningCount, 1, story);
        const owner = world.guest.copies.source === 'running' ? 'a' : 'b';
        assert.equal(world.log.settled?.owner, owner, story);
        assert.ok(owner === 'a' || world.stream.isWhole, story);
      }));
  }

  for (const fault of ['crashSource', 'crashDestination'] as const) {
    it(`never runs on two hosts, and keeps the only copy of its memory, after ${fault} at any step`, () =>
      failAtEachStep(fault, (world, story) => {
        // The guest may end up split across both hosts only if the commit happened before all its
        // memory arrived.
        const isHalved = world.log.settled?.owner === 'b' && !world.stream.isWhole;
        if (isHalved) return assert.equal(world.guest.copies.source, 'stopped', story);
        assert.ok(world.isSettled, story);
        assert.equal(world.guest.runningCount, 1, story);
      }));
  }

  it('reports how to recover if the destination failed before the source saw the commit', () => {
    const world = newWorld();
    while (world.source.phase !== 'frozen') world.advance(0);
    const { source, parameters } = world;
    const failure = { type: 'message', message: { type: 'migrationFailed', error: GONE } } as const;
    const by = { type: 'migrated', migrationId: parameters.migrationId };
    const vm = { owner: 'b', epoch: parameters.epoch, migration: null, by };
    const step = (input: object) => source.step({ ...input, nowUs: 0 } as Timed<SourceInput>);

    step(failure);
    const timer = step({ type: 'applied', vm }).find((effect) => effect.type === 'setTimer');
    assert.equal(source.phase, 'switching');
    const asked = step({ type: 'timer', id: timer?.id }).find((effect) => effect.type === 'send');
    assert.equal(asked?.message.type, 'resumedQuery');
    step(failure);
    assert.match(source.reason, /dwcp vm claim/);
  });

  it('never runs on two hosts under any interleaving of faults and operator actions', () => {
    const fault = fc.constantFrom<Fault>(...FAULTS, 'claim', 'claimElsewhere');
    const step = fc.oneof({ weight: 14, arbitrary: fc.nat(7) }, { weight: 2, arbitrary: fault });
    fc.assert(
      fc.property(fc.array(step, { minLength: 20, maxLength: 120 }), (script) => {
        const world = newWorld();
        for (const one of script) {
          if (typeof one === 'number') world.advance(one);
          else world.inject(one);
          check(world);
        }
        heal(world);
        check(world);
      }),
      { numRuns: isGate ? 2_500 : 10_000, examples: [[CLAIMED_BEHIND_THE_COMMIT]] },
    );
  });
});

describe('the post-copy checker catches', () => {
  const caught = (tamper: NonNullable<WorldOptions['tamper']>, violation: RegExp): void => {
    const world = newWorld({ tamper });
    while (world.advance(0));
    assert.match(world.guest.violations.join('; '), violation);
  };

  it('a source that starts post-copy before the commit', () => {
    caught((effect): readonly SourceEffect[] => {
      return effect.type === 'stopForPostcopy' ? [effect, { type: 'postcopy' }] : [effect];
    }, /it ran before the commit/);
  });

  it('a source VM that is destroyed before the last page is sent', () => {
    caught((effect, world): readonly SourceEffect[] => {
      const isEarly = effect.type === 'decided' && world.source.phase === 'switching';
      return isEarly ? [effect, { type: 'destroySource' }] : [effect];
    }, /the source was killed and the guest never ran elsewhere|pages were thrown away/);
  });
});
