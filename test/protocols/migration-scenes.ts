/** Starting points for tests of interrupted migrations, and the final checks that they share. */
import assert from 'node:assert/strict';
import type { MigrationWorld } from './migration-world/migration-world.ts';

export function advanceTo(phase: string, world: MigrationWorld): MigrationWorld {
  while (world.source.phase !== phase) assert.ok(world.advance(0), `it gets to ${phase}`);
  return world;
}

export function assertMigrated(world: MigrationWorld): void {
  const story = world.trace.join('\n');
  assert.equal(world.settledBy, 'moved', story);
  if (world.verification?.differentPages) {
    assert.deepEqual(world.guest.copies, { source: 'stopped', destination: 'stopped' }, story);
    return;
  }
  assert.deepEqual(world.guest.copies, { source: 'killed', destination: 'running' }, story);
  assert.ok(world.isSettled, `no record is left:\n${story}`);
}

export function check(world: MigrationWorld): void {
  if (world.guest.violations.length === 0) return;
  assert.fail(`${world.guest.violations.join('; ')}:\n${world.trace.join('\n')}`);
}

export function settle(world: MigrationWorld): MigrationWorld {
  while (world.advance(0));
  return world;
}
