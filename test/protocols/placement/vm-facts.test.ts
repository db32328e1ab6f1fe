import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodePlacement, encodePlacement } from '../../../src/actors/placement/wire.ts';
import type { VmFacts } from '../../../src/protocols/placement/cluster.ts';
import { host, vm } from './scene.ts';

function flagsAfterSending(sent: Partial<VmFacts>): string[] {
  const facts = { ...host('a', 8), vms: [vm('v', 1, sent)] };
  const message = decodePlacement(encodePlacement({ type: 'hostReply', queryId: 1, facts }));
  assert.ok(message?.type === 'hostReply');
  return (['isStarting', 'isFrozen'] as const).filter((flag) => message.facts.vms[0]?.[flag]);
}

test('another host learns that a VM is starting or frozen, whatever the reason says', () => {
  assert.deepEqual(flagsAfterSending({ held: 'busy', isStarting: true }), ['isStarting']);
  assert.deepEqual(flagsAfterSending({ held: 'busy', isFrozen: true }), ['isFrozen']);
  assert.deepEqual(flagsAfterSending({ held: 'the VM is in migration m' }), []);
});
