/** A destination that takes pages while its process starts, and says `started` later. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError } from '../../src/util/errors.ts';
import { assertMoved } from './migration-scenes.ts';
import { REFERENCE } from './migration-world/migration-script.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const STARTED = { type: 'incomingStarted', reference: REFERENCE } as const;

function settle(world: MigrationWorld): MigrationWorld {
  while (world.advance(0));
  return world;
}

function waiting(): MigrationWorld {
  const options = { verify: 'after', pageCount: 64, guestKind: 'qemu', isStarting: true } as const;
  const world = settle(new MigrationWorld(options));
  assert.deepEqual([world.source.phase, world.source.round], ['precopy', 1]);
  assert.equal(world.guest.copies.source, 'running');
  return world;
}

test('the source sends one round, and pauses the VM only once the destination has started', () => {
  const world = waiting();
  world.stepDestination(STARTED);
  assertMoved(settle(world));
});

test('a cut that loses the news of the start delays the migration, and no more', () => {
  const world = waiting();
  world.linkDown();
  world.stepDestination(STARTED);
  settle(world).linkUp();
  assertMoved(settle(world));
});

test("a late refusal leaves the VM running, with the destination's reason", () => {
  const world = waiting();
  const error = new DwcpError('ERR_DWCP_INCOMPATIBLE', 'a device differs');
  world.stepDestination({ type: 'incomingFailed', error });
  assert.equal(settle(world).source.failure?.code, error.code);
  assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
  assert.ok(world.isSettled);
});

test('a destination that never starts is given up', () => {
  const world = waiting();
  world.fireTimers();
  assert.equal(settle(world).settledBy, 'stayed');
  assert.deepEqual(world.guest.copies, { source: 'running', destination: 'absent' });
});
