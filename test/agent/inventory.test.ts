/** The state in `vm list --all` of a VM that its owner answers for, but does not list. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { clusterVms } from '../../src/agent/inventory.ts';
import { RECOVERY_OPERATOR } from '../../src/protocols/ownership/recovery-record.ts';
import { mayStartByItself, mayStillRun } from '../../src/protocols/vms/restart/wanted.ts';
import { Scene } from '../protocols/vms/scene.ts';
import { FakeNode } from './fake-node.ts';

function ranOnB(): Scene {
  const scene = new Scene();
  scene.log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) });
  assert.ok(scene.log.apply({ type: 'ran', vm: 'v', host: 'b', epoch: 1, images: [] }).ok);
  return scene;
}

function listedState({ log, known }: Scene, movingTo: string | null = null) {
  const node = Object.assign(new FakeNode(), {
    ownerList: log.list().map((entry) => ({ ...entry, movingTo })),
    mayStillRun: (vm: string) => mayStillRun(vm, known),
    mayStartByItself: (vm: string) => mayStartByItself(vm, known),
  });
  const vms = clusterVms(node, { guests: new Map([['b', []]]), defined: [] });
  return vms.find(({ name }) => name === 'v')?.state;
}

test('a VM that its owner does not report is listed as unknown, and as stopped once it is known to have exited', () => {
  const scene = ranOnB();
  assert.equal(listedState(scene), 'unknown');
  scene.pendingEnds.set('v', { host: 'b', epoch: 1, ending: 'hostDown', bootId: null });
  assert.equal(listedState(scene), 'stopped');
});

test('a VM is listed as stopped after a claim from a fenced host, but as unknown after a forced cluster recovery', () => {
  const states = ['operator', RECOVERY_OPERATOR].map((operator) => {
    const scene = ranOnB();
    assert.ok(scene.log.apply({ type: 'claim', vm: 'v', epoch: 1, host: 'a', operator }).ok);
    return listedState(scene);
  });
  assert.deepEqual(states, ['stopped', 'unknown']);
});

test('a VM that a failover or autostart may boot is listed as off, and never as stopped', () => {
  for (const means of ['canFailOver', 'hasAutostart'] as const) {
    const scene = Object.assign(ranOnB(), { [means]: true });
    scene.pendingEnds.set('v', { host: 'b', epoch: 1, ending: 'shutDown', bootId: 'now' });
    assert.equal(listedState(scene), 'off');
    assert.ok(scene.log.apply({ type: 'unregister', vm: 'v', host: 'b', epoch: 1 }).ok);
    assert.equal(mayStartByItself('v', scene.known), means === 'hasAutostart');
  }
});

test('a VM that migrates while it is stopped is listed as stopped', () => {
  const scene = ranOnB();
  assert.equal(listedState(scene, 'a'), 'migrating');
  assert.ok(scene.log.apply({ type: 'unregister', vm: 'v', host: 'b', epoch: 1 }).ok);
  assert.ok(scene.log.apply({ type: 'register', vm: 'v', host: 'b', staysStopped: true }).ok);
  assert.equal(listedState(scene, 'a'), 'stopped');
});
