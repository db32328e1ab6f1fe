import assert from 'node:assert/strict';
import { test } from 'node:test';
import { advanceTo, assertMoved } from './migration-scenes.ts';
import { MigrationWorld, type WorldOptions } from './migration-world/migration-world.ts';

test('the source hashes nothing until it may report that the VM runs', () => {
  const waiting: boolean[] = [];
  const tamper: WorldOptions['tamper'] = (effect, { records }) => {
    const fence = records.source.get('fence/m1');
    if (effect.type === 'digests') waiting.push(fence?.kind !== 'fence' || !fence.value.isOutdated);
    return [effect];
  };
  const world = new MigrationWorld({ verify: 'after', pageCount: 64, tamper });
  assert.ok(advanceTo('verifying', world).source.isRecordingOutdated);
  while (world.advance(0));
  assertMoved(world);
  assert.deepEqual(waiting, [false]);
});
