import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { VerifyMode } from '../../src/protocols/migration/types.ts';
import { advanceTo, assertMoved } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const PAGES = 20_000;

function worldIn(phase: string, more = 0, verify: VerifyMode = 'off'): MigrationWorld {
  const world = advanceTo(phase, new MigrationWorld({ verify, pageCount: PAGES }));
  for (let step = 0; step < more; step += 1) world.advance(0);
  return world;
}

function assertMovedAfter(restarts: number, world: MigrationWorld): void {
  assertMoved(world);
  assert.equal(world.source.restarts, restarts, world.trace.join('\n'));
}

describe('an agent that dies in the middle of the rounds', () => {
  it('is found by the other one at the destination, which says what it holds', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    while (world.advance(0));
    assert.equal(world.source.phase, 'precopy', 'the source waits');
    world.linkUp();
    while (world.advance(0));
    assertMovedAfter(1, world);
    assert.equal(
      world.source.receivedEqualPages,
      Math.ceil(PAGES / 4096),
      'one of each block, here',
    );
  });

  it('goes on at the source with what an earlier process began', () => {
    const world = worldIn('precopy', 1);
    world.inject('crashSource');
    while (world.advance(0));
    assert.equal(world.guest.copies.source, 'running');
    world.linkUp();
    while (world.advance(0));
    assertMovedAfter(1, world);
  });

  it('compares all of the memory at the end, wherever it died', () => {
    for (const crash of ['crashSource', 'crashDestination'] as const) {
      const world = worldIn('precopy', 0, 'after');
      world.inject(crash);
      world.linkUp();
      while (world.advance(0));
      assertMovedAfter(1, world);
      assert.equal(world.source.comparedPages, PAGES);
    }
  });

  it('may be both of them, and again while they compare', () => {
    const world = worldIn('precopy', 1);
    world.inject('crashSource');
    world.inject('crashDestination');
    world.linkUp();
    while (world.source.receivedEqualPages === 0) assert.ok(world.advance(0), 'they compare');
    world.inject('crashDestination');
    world.linkUp();
    while (world.advance(0));
    assertMovedAfter(2, world);
  });

  it('loses only what was asked when the link breaks while they compare', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    world.linkUp();
    while (world.source.receivedEqualPages === 0) assert.ok(world.advance(0), 'they compare');
    world.linkDown();
    while (world.advance(0));
    world.linkUp();
    while (world.advance(0));
    assertMovedAfter(1, world);
  });

  it('wakes a guest that stood still, once the log said that it is its own', () => {
    const world = worldIn('awaitLoaded');
    assert.equal(world.guest.copies.source, 'stopped');
    world.inject('crashSource');
    while (world.advance(0));
    assert.equal(world.guest.copies.source, 'running');
    world.linkUp();
    while (world.advance(0));
    assertMovedAfter(1, world);
  });

  it('does not go on where the guest stands still: the destination’s agent is not waited for', () => {
    const world = worldIn('awaitLoaded');
    world.inject('crashDestination');
    world.linkUp();
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.guest.runningCount, 1);
  });

  it('is not waited for longer than a link', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    for (let turn = 0; turn < 3; turn += 1) {
      while (world.advance(0));
      world.fireTimers();
    }
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
  });
});
