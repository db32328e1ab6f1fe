import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import type { VmInput, VmRequest } from '../../../src/protocols/vms/procedure.ts';
import { procedureFor, untrustedPeerRefusal } from '../../../src/protocols/vms/serve.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { ADMITTED, BEGIN, DONE, Scene, shown, steps, surveyed } from './scene.ts';

const CHANGED: VmInput = { type: 'logChanged' };
const ALL_IDLE = surveyed({ a: [], b: [], c: [] });

function restartOnB({ log }: Scene): void {
  log.apply({ type: 'unregister', vm: 'v', host: 'b', epoch: 1 });
  log.apply({ type: 'register', vm: 'v', host: 'b' });
}

describe('starting a VM', () => {
  const choice = (scene: Scene, vm: string, survey: VmInput, wanted?: string) =>
    steps(new Start(vm, wanted, scene.known), BEGIN, DONE, survey)[2];

  it('is refused while the VM runs, or its owner is unreachable', () => {
    const scene = new Scene();
    assert.equal(choice(scene, 'v', surveyed({ a: [], b: [], c: ['v'] })), 'ERR_DWCP_GUEST_STATE');
    assert.equal(choice(scene, 'v', surveyed({ a: [], c: [] })), 'ERR_DWCP_NOT_OWNER');
  });

  it("uses the host that has the VM's local disks, and never a host with stale disks", () => {
    assert.equal(choice(Object.assign(new Scene(), { diskHost: 'c' }), 'new', ALL_IDLE), 'admit c');
    const scene = Object.assign(new Scene(), { stale: ['a'] });
    assert.equal(choice(scene, 'new', ALL_IDLE), 'admit b');
    assert.equal(choice(scene, 'v', ALL_IDLE, 'a'), 'ERR_DWCP_LOCAL_DISK');
  });

  it('blames the local disk if the host that has it is down', () => {
    const scene = Object.assign(new Scene(), { diskHost: 'b', stale: ['a'] });
    const start = new Start('new', undefined, scene.known);
    steps(start, BEGIN, DONE);
    const [end] = start.step(surveyed({ a: [], c: [] }));
    assert.ok(end?.type === 'finish' && !end.outcome.ok);
    assert.match(end.outcome.error.message, /only on "b", which has its local disks.*: ./);
  });

  it('makes an owner that is not running the VM unregister it, and completes once the log shows the new owner', () => {
    const scene = new Scene();
    const start = new Start('v', 'c', scene.known);
    const asked = steps(start, BEGIN, DONE, ALL_IDLE, ADMITTED, DONE, DONE, CHANGED);
    assert.deepEqual(asked, [
      'catchUp',
      'survey',
      'admit c',
      'giveUp b',
      'start c',
      'watchLog',
      '',
    ]);
    scene.log.apply({ type: 'unregister', vm: 'v', host: 'b', epoch: 1 });
    scene.log.apply({ type: 'register', vm: 'v', host: 'c' });
    assert.equal(shown(start.step(CHANGED)), 'ok');
  });

  it('is validated again by the starting host, after it has caught up with the log', () => {
    const scene = new Scene();
    const boot = procedureFor({ type: 'start', vm: 'new' }, scene.known);
    assert.equal(shown(boot.step(BEGIN)), 'catchUp');
    scene.stale = ['a'];
    assert.equal(shown(boot.step(DONE)), 'ERR_DWCP_LOCAL_DISK');
  });
});

describe('stopping a VM', () => {
  it('completes when the VM has stopped, even if it was restarted immediately', () => {
    const scene = Object.assign(new Scene(), { dead: [] });
    const [first, second] = [new Stop('v', {}, scene.known), new Stop('v', {}, scene.known)];
    for (const stop of [first, second]) {
      assert.deepEqual(steps(stop, BEGIN, DONE, CHANGED), ['stop b', 'watchLog', '']);
    }
    assert.equal(shown(first.step({ type: 'timeout' })), 'ERR_DWCP_TIMEOUT');
    restartOnB(scene);
    assert.equal(shown(second.step(CHANGED)), 'ok');
  });

  it('first connects to the owner if there is no link to it', () => {
    const stop = new Stop('v', {}, new Scene().known);
    assert.deepEqual(steps(stop, BEGIN, surveyed({ b: ['v'] })), ['survey', 'stop b']);
  });

  it('with --already-off is refused while any host still has a process of the VM', () => {
    const { known } = Object.assign(new Scene(), { dead: [] });
    const after = (survey: VmInput) =>
      steps(new Stop('v', { alreadyOff: true }, known), BEGIN, survey)[1];
    assert.equal(after(surveyed({ b: [], c: ['v'] })), 'ERR_DWCP_GUEST_STATE');
    assert.equal(after(ALL_IDLE), 'alreadyOff b');
  });

  it('does not affect a later run of the VM if the request arrives late', () => {
    for (const [options, action] of [
      [{ force: true }, 'stopGuest'],
      [{ alreadyOff: true }, 'unregister'],
    ] as const) {
      const scene = new Scene();
      const stop = new Stop('v', options, scene.known);
      stop.step(BEGIN);
      const [ask] = stop.step(ALL_IDLE);
      assert.ok(ask?.type === 'ask');
      const serve = () => shown(procedureFor(ask.request, scene.known).step(BEGIN));
      assert.equal(serve(), action);
      restartOnB(scene);
      assert.equal(serve(), 'ERR_DWCP_GUEST_STATE');
    }
  });
});

it('under PBFT a host serves only those peer requests that it can verify itself', () => {
  const requests: readonly VmRequest[] = [
    ...(['start', 'giveUp', 'alreadyOff', 'inherit'] as const).map((type) => ({ type, vm: 'v' })),
    { type: 'stop', vm: 'v', force: true },
    { type: 'vouch', vm: 'v', heir: 'c' },
  ];
  const { known } = Object.assign(new Scene(), { engine: 'pbft' });
  const served = requests.filter((request) => untrustedPeerRefusal(request, known) === null);
  assert.deepEqual(
    served.map(({ type }) => type),
    ['inherit', 'vouch'],
  );
});

it("under PBFT a peer's request to unregister a VM is refused, with a hint to use vm stop --already-off", () => {
  const { known } = Object.assign(new Scene(), { engine: 'pbft' });
  const refusal = untrustedPeerRefusal({ type: 'giveUp', vm: 'v' }, known);
  assert.match(refusal?.hint ?? '', /dwcp vm stop v --already-off/);
});
