/** The paused guest is frozen for switchover while its destination QEMU is still loading. */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { fc } from '../util/fast-check.ts';
import { assertMigrated } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

/** A schedule: each number picks which pending event happens next. */
const orders = fc.array(fc.nat(6), { minLength: 100, maxLength: 100 });

function* play(world: MigrationWorld, order: readonly number[]): Generator<void> {
  for (let step = 0; world.advance(order[step] ?? 0); step += 1) yield;
}

describe('a VM whose source QEMU has sent all of its state', () => {
  it('is frozen while the destination QEMU loads, and is committed only after the load', () => {
    let early = 0;
    fc.assert(
      fc.property(orders, (order) => {
        const world = new MigrationWorld({ verify: 'off', pageCount: 1000 });
        for (const _ of play(world, order)) {
          const { phase, reason = '' } = world.destination ?? {};
          if (phase !== 'loading' || !reason.includes('frozen')) continue;
          early += 1;
          assert.equal(world.log.settled?.owner, 'a', 'nothing is committed before it is loaded');
        }
        assertMigrated(world);
      }),
    );
    assert.ok(early > 0, 'the freeze was never the first');
  });

  it('resumes on the source if the destination QEMU fails to load', () => {
    fc.assert(
      fc.property(orders, (order) => {
        const world = new MigrationWorld({ verify: 'off', pageCount: 1000, failsToLoad: true });
        for (const _ of play(world, order));
        const story = world.trace.join('\n');
        assert.equal(world.settledBy, 'stayed', story);
        assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' }, story);
        assert.equal(world.source.failure?.code, 'ERR_DWCP_GUEST_FAILED');
      }),
    );
  });

  it('has its memory compared before it is frozen, under strict verification', () => {
    const world = new MigrationWorld({ verify: 'strict', pageCount: 1000 });
    while (!world.wasFrozenMessageSent && world.advance(0));
    assert.equal(world.source.comparedPages, 1000);
  });
});
