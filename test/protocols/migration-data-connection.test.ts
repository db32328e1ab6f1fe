/** The link stays up, but loses all its data connections. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DwcpError } from '../../src/util/errors.ts';
import { assertMigrated, settle } from './migration-scenes.ts';
import { MigrationWorld } from './migration-world/migration-world.ts';

const error = new DwcpError('ERR_DWCP_PEER_UNREACHABLE', 'port 7001 is closed');

/** One world for each step of a migration, in which the data connections were lost at that step. */
function* worldsWithoutData(): Generator<MigrationWorld> {
  for (const verify of ['after', 'strict'] as const) {
    for (let steps = 1; ; steps += 1) {
      const world = new MigrationWorld({ pageCount: 8, verify });
      for (let step = 0; step < steps; step += 1) world.advance(0);
      if (world.isSettled) break;
      world.stepSource({ type: 'dataProblem', error });
      yield settle(world);
    }
  }
}

test('a migration whose data connections stay lost ends, and a failure gives that reason', () => {
  let failures = 0;
  for (const world of worldsWithoutData()) {
    world.fireTimers();
    assert.ok(settle(world).isSettled);
    const { failure } = world.source;
    if (failure === null) {
      assertMigrated(world);
      continue;
    }
    failures += 1;
    assert.match(failure.message, /port 7001/);
    assert.equal(world.guest.copies.source, 'running');
  }
  assert.ok(failures > 0);
});

test('a migration that was copying continues when a data connection is back', () => {
  const copying = [...worldsWithoutData()].filter(({ source }) => source.phase === 'precopy');
  assert.ok(copying.length > 0);
  for (const world of copying) {
    world.stepSource({ type: 'dataProblem', error: null });
    assertMigrated(settle(world));
  }
});
