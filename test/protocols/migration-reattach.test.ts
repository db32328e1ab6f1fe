import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { VerifyMode } from '../../src/protocols/migration/types.ts';
import { advanceTo, assertMigrated } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const PAGES = 20_000;

function worldIn(phase: string, more = 0, verify: VerifyMode = 'off'): MigrationWorld {
  const world = advanceTo(phase, new MigrationWorld({ verify, pageCount: PAGES }));
  for (let step = 0; step < more; step += 1) world.advance(0);
  return world;
}

function assertMigratedAfterRestarts(restarts: number, world: MigrationWorld): void {
  assertMigrated(world);
  assert.equal(world.source.restarts, restarts, world.trace.join('\n'));
}

describe('after an agent crashes during pre-copy', () => {
  it('the source reattaches to the restarted destination, which reports the pages that it has', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    while (world.advance(0));
    assert.equal(world.source.phase, 'precopy', 'the source waits');
    world.linkUp();
    while (world.advance(0));
    assertMigratedAfterRestarts(1, world);
    assert.equal(
      world.source.pagesAlreadyAtPeer,
      Math.ceil(PAGES / 4096),
      'one of each block, here',
    );
  });

  it('a restarted source continues the migration that its previous process began', () => {
    const world = worldIn('precopy', 1);
    world.inject('crashSource');
    while (world.advance(0));
    assert.equal(world.guest.copies.source, 'running');
    world.linkUp();
    while (world.advance(0));
    assertMigratedAfterRestarts(1, world);
  });

  it('all memory is compared at the end, wherever the crash happened', () => {
    for (const crash of ['crashSource', 'crashDestination'] as const) {
      const world = worldIn('precopy', 0, 'after');
      world.inject(crash);
      world.linkUp();
      while (world.advance(0));
      assertMigratedAfterRestarts(1, world);
      assert.equal(world.source.comparedPages, PAGES);
    }
  });

  it('the migration survives crashes of both agents, and another crash while they compare pages', () => {
    const world = worldIn('precopy', 1);
    world.inject('crashSource');
    world.inject('crashDestination');
    world.linkUp();
    while (world.source.pagesAlreadyAtPeer === 0) assert.ok(world.advance(0), 'they compare');
    world.inject('crashDestination');
    world.linkUp();
    while (world.advance(0));
    assertMigratedAfterRestarts(2, world);
  });

  it('a link failure while pages are compared loses only the pending requests, and the migration completes', () => {
    const world = worldIn('precopy');
    world.inject('crashDestination');
    world.linkUp();
    while (world.source.pagesAlreadyAtPeer === 0) assert.ok(world.advance(0), 'they compare');
    world.linkDown();
    while (world.advance(0));
    world.linkUp();
    while (world.advance(0));
    assertMigratedAfterRestarts(1, world);
  });

  it('a paused VM is resumed once the log confirms that this host owns it', () => {
    const world = worldIn('awaitLoaded');
    assert.equal(world.guest.copies.source, 'stopped');
    world.inject('crashSource');
    while (world.advance(0));
    assert.equal(world.guest.copies.source, 'running');
    world.linkUp();
    while (world.advance(0));
    assertMigratedAfterRestarts(1, world);
  });

  it('the migration aborts without waiting for the destination agent if the VM is already paused', () => {
    const world = worldIn('awaitLoaded');
    world.inject('crashDestination');
    world.linkUp();
    while (world.advance(0));
    assert.equal(world.settledBy, 'stayed');
    assert.equal(world.guest.runningCount, 1);
  });

  it('the agent is awaited no longer than a broken link would be', () => {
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
