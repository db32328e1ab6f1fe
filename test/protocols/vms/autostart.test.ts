import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nonceOf } from '../../../src/protocols/ownership/upgrade.ts';
import { Autostart } from '../../../src/protocols/vms/autostart.ts';
import { bootAction, refusalToOpen } from '../../../src/protocols/vms/boot.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import { procedureFor } from '../../../src/protocols/vms/serve.ts';
import { BEGIN, DONE, Scene, SPEC, shown } from './scene.ts';

/** The autostart VM x ran on a, and has ended with a's reboot. */
function rebooted(): Scene {
  const scene = new Scene();
  const { log } = scene;
  log.apply({ type: 'begin', host: 'a', bootCount: 1, nonce: nonceOf('0'.repeat(16), '1') });
  log.apply({ type: 'upgrade', host: 'a', identity: 'a'.repeat(32) });
  scene.lostEpoch = runAndEnd(scene, 'a');
  scene.hasAutostart = true;
  return scene;
}

function runAndEnd({ log }: Scene, host: string): number {
  const epoch = log.apply({ type: 'register', vm: 'x', host }).vm?.epoch ?? assert.fail();
  assert.ok(log.apply({ type: 'ran', vm: 'x', host, epoch, images: [] }).ok);
  assert.ok(log.apply({ type: 'unregister', vm: 'x', host, epoch }).ok);
  return epoch;
}

function decision({ known }: Scene): string {
  const autostart = new Autostart('x', known);
  assert.equal(shown(autostart.step(BEGIN)), 'catchUp');
  return shown(autostart.step(DONE));
}

test('an autostart VM boots after the reboot, also after a failed attempt', () => {
  const scene = rebooted();
  assert.equal(decision(scene), 'boot');
  const epoch = scene.log.apply({ type: 'register', vm: 'x', host: 'a' }).vm?.epoch ?? 0;
  scene.log.apply({ type: 'unregister', vm: 'x', host: 'a', epoch });
  assert.equal(decision(scene), 'boot');
});

test('it stays off if it has run since, here or elsewhere, or has no autostart', () => {
  const changes = [
    (scene: Scene) => runAndEnd(scene, 'a'),
    (scene: Scene) => runAndEnd(scene, 'b'),
    (scene: Scene) => scene.log.apply({ type: 'register', vm: 'x', host: 'b' }),
    (scene: Scene) => Object.assign(scene, { hasAutostart: false }),
  ];
  for (const change of changes) {
    const scene = rebooted();
    change(scene);
    assert.equal(decision(scene), 'ok');
  }
});

test('a stop forgets the loss first, and that also ends an autostart in progress', () => {
  const scene = rebooted();
  const boot = { ...bootAction('x', SPEC, scene.known), isAutostart: true } as const;
  assert.equal(refusalToOpen('x', boot, scene.known), null);
  const stop = procedureFor({ type: 'stop', vm: 'x', force: false }, scene.known);
  assert.equal(shown(stop.step(BEGIN)), 'catchUp');
  assert.equal(shown(stop.step(DONE)), 'forgetLoss');
  scene.lostEpoch = null;
  assert.equal(shown(stop.step(DONE)), 'unregister');
  assert.match(refusalToOpen('x', boot, scene.known)?.message ?? '', /stopped/);
});

test('a drained host boots nothing, even if the drain came during the start', () => {
  const scene = rebooted();
  const boot = bootAction('x', SPEC, scene.known);
  scene.drained = ['a'];
  assert.equal(decision(scene), 'ERR_DWCP_PLACEMENT');
  assert.match(refusalToOpen('x', boot, scene.known)?.hint ?? '', /dwcp host restore a/);
});

test('autostart is refused while a host may run an older release', () => {
  const define = new Define('x', SPEC, new Scene().known, true);
  define.step(BEGIN);
  assert.equal(shown(define.step(DONE)), 'ERR_DWCP_UNSUPPORTED');
});
