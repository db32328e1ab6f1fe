import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { MigratedKind } from '../../src/ports/hypervisor.ts';
import type { SourceEffect, SourceInput } from '../../src/protocols/migration/source.ts';
import type { VerifyMode } from '../../src/protocols/migration/types.ts';
import { fc } from '../util/fast-check.ts';
import { isGate } from '../util/gate.ts';
import { check } from './migration-scenes.ts';
import {
  FAULTS,
  type Fault,
  MigrationWorld,
  type WorldOptions,
} from './migration-world/migration-world.ts';

const RUNS = isGate ? 2_500 : 10_000;

const PAGES = 20_000;
const FROZEN_MESSAGE = { type: 'fenced', epoch: 2, postcopy: false } as const;

type Step = number | Fault;

/** Restores all hosts and runs everything pending, after which the migration must have settled. */
function heal(world: MigrationWorld): void {
  world.inject('quorum');
  for (let turn = 0; turn < 50; turn += 1) {
    while (world.advance(0));
    if (world.isSettled && !world.wasClaimed) break;
    world.revive();
    world.linkUp();
    while (world.advance(0));
    world.fireTimers();
  }
}

function checkSettled(world: MigrationWorld): void {
  check(world);
  const story = world.trace.join('\n');
  assert.notEqual(world.settledBy, null, `the source never settled:\n${story}`);
  if (world.wasClaimed || world.guest.runsElsewhere) return;
  assert.ok(world.isSettled, `a record or a prepared migration is left:\n${story}`);
  assert.equal(world.guest.runningCount, 1, `not one runs:\n${story}`);
  const owner = world.guest.copies.source === 'running' ? 'a' : 'b';
  assert.equal(world.log.settled?.owner, owner, `it runs where the log says:\n${story}`);
}

function run(
  verify: VerifyMode,
  steps: readonly Step[],
  plant: Partial<WorldOptions> = {},
): MigrationWorld {
  const world = new MigrationWorld({ verify, pageCount: PAGES, ...plant });
  for (const step of steps) {
    if (typeof step === 'number') world.advance(step);
    else world.inject(step);
    check(world);
  }
  return world;
}

const steps = (...more: readonly Fault[]): fc.Arbitrary<Step[]> =>
  fc.array(
    fc.oneof(
      { weight: 14, arbitrary: fc.nat(7) },
      { weight: 2, arbitrary: fc.constantFrom<Fault>(...FAULTS, ...more) },
    ),
    { minLength: 20, maxLength: 120 },
  );

/**
 * A schedule in which both agents die and the link returns while the source is still resuming its
 * guest, so that it asked twice.
 */
const ASKED_TWICE: Step[] = [
  ...[...firsts(9), 'crashDestination' as const, ...firsts(4), 'crashSource' as const],
  ...[...firsts(8), 1, 'linkUp' as const, 5],
];

/** A schedule that picks the first pending event `count` times. */
function firsts(count: number): number[] {
  return new Array<number>(count).fill(0);
}

const guestKinds = fc.constantFrom<MigratedKind>('memory', 'qemu');
const verifyModes = fc.constantFrom<VerifyMode>('after', 'strict', 'off');

describe('a migrating VM', () => {
  for (const verify of ['after', 'strict', 'off'] as const) {
    it(`moves to the destination when nothing fails, verify ${verify}`, () => {
      const world = run(verify, []);
      while (world.advance(0));
      checkSettled(world);
      assert.equal(world.settledBy, 'moved');
      assert.deepEqual(world.guest.copies, { source: 'killed', destination: 'running' });
      assert.deepEqual(world.log.settled?.epoch, 2);
      assert.equal(world.records.source.size, 0, 'the freeze record is forgotten');
      assert.deepEqual([...world.records.destination.keys()], ['guest/vm']);
      if (verify !== 'off') assert.equal(world.source.comparedPages, PAGES);
    });

    for (const fault of [
      'linkDown',
      'crashSource',
      'crashDestination',
      'cancel',
      'noQuorum',
    ] as const) {
      it(`runs on exactly one host after ${fault} at any step, verify ${verify}`, () => {
        let count = 0;
        for (; ; count += 1) {
          const world = run(
            verify,
            Array.from({ length: count }, () => 0),
          );
          if (world.settledBy !== null) break;
          world.inject(fault);
          heal(world);
          checkSettled(world);
        }
        assert.ok(count > 25, `a migration has steps to fail at, saw ${count}`);
      });
    }
  }

  it('is verified before it resumes if its QEMU may have missed writes', () => {
    const world = run('after', [], { guestKind: 'qemu', mayMissWrites: true });
    while (world.guest.copies.destination !== 'running') assert.ok(world.advance(0));
    assert.equal(world.source.comparedPages, PAGES);
  });

  it('stays at the source if its QEMU may have missed writes in memory that cannot be verified', () => {
    const world = run('after', [], {
      guestKind: 'qemu',
      mayMissWrites: true,
      uncompared: 'a DIMM',
    });
    heal(world);
    checkSettled(world);
    assert.equal(world.guest.copies.source, 'running');
  });

  it('stays paused at the destination if it was paused at the source, under any fault', () => {
    fc.assert(
      fc.property(steps(), (script) => {
        const world = run('off', script, { guestKind: 'qemu', staysPaused: true });
        heal(world);
        check(world);
        if (world.settledBy === 'moved') assert.equal(world.guest.copies.destination, 'stopped');
      }),
      { numRuns: RUNS / 5, examples: [[[]]] },
    );
  });

  it('runs on at most one host under any interleaving of faults, and on exactly one after recovery', () => {
    fc.assert(
      fc.property(verifyModes, guestKinds, steps(), (verify, guestKind, script) => {
        const world = run(verify, script, { guestKind });
        heal(world);
        checkSettled(world);
      }),
      { numRuns: RUNS, examples: [['after', 'qemu', ASKED_TWICE]] },
    );
  });

  it('runs on at most one host when an operator claims it, even for a host outside the migration', () => {
    fc.assert(
      fc.property(verifyModes, steps('claim', 'claimElsewhere'), (verify, script) => {
        const world = run(verify, script);
        heal(world);
        check(world);
      }),
      { numRuns: RUNS },
    );
  });

  it('does not migrate without a quorum, and leaves no stale state once the quorum returns', () => {
    const world = run('after', ['noQuorum']);
    while (world.advance(0));
    world.fireTimers();
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.source.failure?.code, 'ERR_DWCP_NO_QUORUM');
    assert.equal(world.guest.copies.source, 'running');
    assert.equal(world.guest.copies.destination, 'absent', 'not a byte moved');
    heal(world);
    checkSettled(world);
    assert.equal(world.guest.copies.source, 'running');
  });

  it('stays frozen at the source for as long as the cluster has no quorum', () => {
    const world = run('after', []);
    while (!world.wasFrozenMessageSent)
      assert.ok(world.advance(0), 'the migration gets to its freeze');
    world.inject('noQuorum');
    world.linkDown();
    for (let hour = 0; hour < 20; hour += 1) {
      while (world.advance(0));
      world.fireTimers();
      assert.equal(world.guest.copies.source, 'stopped', 'no time-out resumes a fenced guest');
    }
    assert.equal(world.source.phase, 'outcomeUnknown');
    assert.equal(world.source.failure?.code, 'ERR_DWCP_OUTCOME_UNKNOWN');
    assert.match(world.source.failure?.hint ?? '', /needs a quorum/);
    world.inject('cancel');
    assert.equal(world.source.phase, 'outcomeUnknown', 'nor does a cancel');
    heal(world);
    checkSettled(world);
    assert.equal(world.guest.copies.source, 'running', 'the abort does, once it is applied');
  });

  it('is not verified against a destination that restarted after the commit', () => {
    const world = run('after', []);
    while (world.log.settled?.owner !== 'b') assert.ok(world.advance(0), 'it gets to its commit');
    world.inject('crashDestination');
    while (world.advance(0));
    world.linkUp();
    while (world.advance(0)) assert.notEqual(world.source.phase, 'verifying');
    assert.equal(world.guest.copies.source, 'killed');
  });

  it('keeps its frozen source copy for an operator to claim until the destination runs it', () => {
    const world = run('after', []);
    const commits = (): boolean => world.log.settled?.owner === 'b';
    while (!commits()) assert.ok(world.advance(0), 'the migration gets to its commit');
    world.inject('crashDestination');
    world.guest.set('destination', 'killed');
    for (let hour = 0; hour < 20; hour += 1) {
      while (world.advance(0));
      world.linkUp();
      world.fireTimers();
      assert.equal(world.guest.copies.source, 'stopped', 'the last copy');
    }
    assert.equal(world.source.phase, 'unconfirmed');
    assert.match(world.source.failure?.hint ?? '', /dwcp vm claim vm --host-is-fenced/);
    world.inject('claim');
    while (world.advance(0));
    assert.equal(world.guest.copies.source, 'running', 'the operator gets it back');
    assert.deepEqual(world.log.settled?.by, { type: 'claimed', operator: 'ada', from: 'b' });
  });
});

describe('the ownership checker catches the planted bug', () => {
  function isCaught(plant: Partial<WorldOptions>, violation: RegExp): void {
    assert.throws(
      () => {
        fc.assert(
          fc.property(verifyModes, steps(), (verify, script) => {
            const world = run(verify, script, plant);
            heal(world);
            check(world);
          }),
          { numRuns: 3000, seed: 1, endOnFailure: true },
        );
      },
      (error: Error) => violation.test(`${error.message} ${error.cause}`),
    );
  }

  it('of a source that resumes the VM on a timeout', () => {
    const tamper = (effect: SourceEffect, world: MigrationWorld): readonly SourceEffect[] =>
      effect.type === 'propose' &&
      effect.token === 'abort' &&
      world.source.phase === 'outcomeUnknown'
        ? [effect, { type: 'unfreeze' }]
        : [effect];
    isCaught({ tamper }, /the guest runs on both hosts/);
  });

  it('of a destination that resumes before the commit is applied', () => {
    isCaught(
      {
        tamperDestination: (effect) =>
          effect.type === 'propose' && effect.token === 'commit'
            ? [effect, { type: 'resume' }]
            : [effect],
      },
      /the guest runs on both hosts/,
    );
  });

  it('of a source that mistakes stale state from an old epoch for an abort', () => {
    const tamperInput = (input: SourceInput): SourceInput => {
      if (input.type !== 'applied' || input.vm === null) return input;
      const { vm } = input;
      if (vm.owner !== 'a' || vm.migration !== null) return input;
      return { type: 'proposed', token: 'abort', outcome: { ok: true, value: { ok: true, vm } } };
    };
    isCaught({ tamperInput }, /the guest runs on both hosts/);
  });

  it('of a freeze that is not durable', () => {
    const tamper = (effect: SourceEffect): readonly SourceEffect[] =>
      effect.type === 'persist' && effect.token === 'freezeRecord'
        ? [{ type: 'forget', token: 'freezeRecord', key: effect.key }]
        : [effect];
    isCaught({ tamper }, /fenced overtook its record|the guest runs on both hosts/);
  });

  it('of a source that reports the VM frozen before its record is durable', () => {
    const tamper = (effect: SourceEffect): readonly SourceEffect[] => {
      if (effect.type !== 'persist' || effect.token !== 'freezeRecord') return [effect];
      return [{ type: 'send', after: 'freezeRecord', message: FROZEN_MESSAGE }, effect];
    };
    isCaught({ tamper }, /fenced overtook its record/);
  });
});
