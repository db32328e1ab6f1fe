import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BASE_PROTOCOLS } from '../../../src/actors/assembly/spawn.ts';
import type { PeerProtocol } from '../../../src/actors/protocols.ts';
import { Group } from '../agent-group.ts';

const BOASTING: readonly PeerProtocol[] = BASE_PROTOCOLS.map(({ routePrefix, spawn }) => ({
  routePrefix,
  spawn: (host, dependencies) =>
    spawn(host, {
      ...dependencies,
      figures: () => ({ ...dependencies.figures(), roomBytes: 2 ** 50 }),
    }),
}));

test('a host that reports more free memory than total memory is suspected, but not convicted', () => {
  const names = ['a', 'b', 'c'];
  const group = new Group(names, names, [], {
    protocols: ({ name }) => (name === 'c' ? BOASTING : BASE_PROTOCOLS),
  });
  group.world.run(group.world.nowUs + 20e6);
  const { reputes } = group.node('a').ownership.group().consensus ?? assert.fail();
  assert.deepEqual(
    reputes.map(({ host, suspectedOf, convictedOf }) => [host, suspectedOf, convictedOf]),
    [['c', 'impossible free memory or load', null]],
  );
});
