import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  buildOwnHostReport,
  hasChangedSignificantly,
} from '../../../src/actors/sync/own-report.ts';
import { decodeReport, encodeReport } from '../../../src/actors/sync/record-wire.ts';
import { NodeView } from '../../../src/actors/view/view.ts';
import { NO_FENCING } from '../../../src/ports/vms.ts';
import { HostFencer, type HostFencerEffect } from '../../../src/protocols/vms/host-fencer.ts';
import { DwcpError, failed, succeeded } from '../../../src/util/errors.ts';
import { Scene } from './scene.ts';

/** Host b is dead since time 0, and may be fenced after 10 ms. */
class FenceScene extends Scene {
  nowUs = 0;
  readonly #fencer: HostFencer<string>;

  constructor(command = ['off', '@HOST@']) {
    super();
    this.#fencer = new HostFencer(this.known, {
      ...NO_FENCING,
      command,
      afterMs: 10,
      timeoutMs: 1,
      shutdownMs: 50,
    });
    this.poll();
  }

  poll(): string {
    return shown(this.#fencer.step({ type: 'poll', nowUs: this.nowUs }));
  }

  prove(vm: string): string {
    return shown(this.#fencer.step({ type: 'prove', vm, asker: vm, nowUs: this.nowUs }));
  }

  end(run: number, problem?: string): string {
    const outcome = problem
      ? failed(new DwcpError('ERR_DWCP_NOT_OWNER', problem))
      : succeeded(undefined);
    return shown(this.#fencer.step({ type: 'commandEnded', run, outcome, nowUs: this.nowUs }));
  }
}

function shown(effects: readonly HostFencerEffect<string>[]): string {
  const texts = effects.map((effect) => {
    if (effect.type !== 'answer') return `${effect.type} ${effect.run}`;
    const { asker, outcome } = effect;
    return outcome.ok ? `${asker} off under ${outcome.value.epoch}` : outcome.error.message;
  });
  return texts.join(', ');
}

test('the fence command runs after a host has been dead for long enough, and only once for all its VMs', () => {
  const scene = new FenceScene();
  scene.nowUs = 9_999;
  assert.match(scene.prove('v'), /not yet been dead/);
  scene.nowUs = 10_000;
  assert.deepEqual([scene.prove('v'), scene.prove('w')], ['runCommand 1', '']);
  assert.equal(scene.end(1), 'v off under 1, w off under 1');
  assert.equal(scene.prove('w'), 'w off under 1');
  scene.log.apply({ type: 'register', vm: 'late', host: 'b' });
  assert.match(scene.prove('late'), /after the fencing command started/);
});

test('a failed fence command does not count as fencing, and is retried after a delay', () => {
  const scene = new FenceScene();
  scene.nowUs = 10_000;
  scene.prove('v');
  assert.match(scene.end(1, 'no route'), /no route/);
  assert.match(scene.prove('v'), /powered off: no route/);
  scene.nowUs = 20_000;
  assert.deepEqual([scene.prove('v'), scene.end(2)], ['runCommand 2', 'v off under 1']);
});

test('a host that responds or restarts while the fence command runs does not count as fenced', () => {
  for (const starts of [false, true]) {
    const scene = new FenceScene();
    scene.nowUs = 10_000;
    scene.prove('v');
    if (starts) scene.restartAgent('b');
    else scene.dead = [];
    assert.match(scene.end(1), /came back$/);
  }
});

test('the fence command is killed when its target host returns, and a late success is ignored', () => {
  const scene = new FenceScene();
  scene.nowUs = 10_000;
  scene.prove('v');
  scene.dead = [];
  assert.match(scene.poll(), /^killCommand 1, .*came back$/);
  scene.dead = ['b'];
  scene.poll();
  scene.nowUs = 20_000;
  assert.deepEqual([scene.prove('v'), scene.end(1)], ['runCommand 2', '']);
});

test('a host that came back and died again is fenced again', () => {
  const scene = new FenceScene();
  scene.nowUs = 10_000;
  scene.prove('v');
  scene.end(1);
  scene.restartAgent('b');
  assert.match(scene.prove('v'), /not yet been dead/);
  scene.nowUs = 20_000;
  assert.equal(scene.prove('v'), 'runCommand 2');
});

test('time without a leader does not count toward the fencing delay', () => {
  const scene = new FenceScene();
  Object.assign(scene, { nowUs: 100_000, leader: null });
  scene.poll();
  scene.leader = 'c';
  assert.match(scene.prove('v'), /not yet been dead/);
});

test('an election pauses the countdown, and forgets no fencing', () => {
  const scene = new FenceScene();
  const elect = () => {
    scene.leader = null;
    scene.poll();
    Object.assign(scene, { nowUs: scene.nowUs + 900, leader: 'c' });
    scene.poll();
  };
  scene.nowUs = 9_000;
  scene.poll();
  elect();
  scene.nowUs += 999;
  assert.match(scene.prove('v'), /not yet been dead/);
  scene.nowUs += 1;
  assert.deepEqual([scene.prove('v'), scene.end(1)], ['runCommand 1', 'v off under 1']);
  elect();
  assert.equal(scene.prove('w'), 'w off under 1');
});

test('after an outage a dead host gets as long again to return, up to its whole time', () => {
  for (const [outageUs, waitUs] of [
    [4_000, 4_000],
    [60_000_000, 10_000],
  ] as const) {
    const scene = new FenceScene();
    scene.nowUs = 9_000;
    scene.poll();
    scene.leader = null;
    scene.poll();
    Object.assign(scene, { nowUs: scene.nowUs + outageUs, leader: 'c' });
    scene.poll();
    scene.nowUs += waitUs - 1;
    assert.match(scene.prove('v'), /not yet been dead/);
    scene.nowUs += 1;
    assert.equal(scene.prove('v'), 'runCommand 1');
  }
});

test('a host that loses its quorum kills its fence command, and runs it again without a new wait', () => {
  const scene = new FenceScene();
  scene.nowUs = 10_000;
  scene.prove('v');
  scene.leader = null;
  assert.match(scene.poll(), /^killCommand 1, .*not part of a quorum$/);
  assert.equal(scene.end(1, 'killed'), '');
  scene.leader = 'c';
  assert.equal(scene.prove('v'), 'runCommand 2');
});

test("a host whose state differs from the quorum's does not fence other hosts", () => {
  const scene = Object.assign(new FenceScene(), { nowUs: 10_000, isOutvoted: true });
  assert.match(scene.prove('v'), /cannot fail over until/);
});

test('no host is fenced if no fence command is configured', () => {
  assert.match(new FenceScene([]).prove('v'), /is not set/);
});

test('an announced shutdown delays fencing up to its limit, unless the host will stay off', () => {
  for (const [shutdown, ageMs, answer] of [
    ['stoppingVms', 49, /announced a shutdown/],
    ['rebooting', 49, /announced a shutdown/],
    ['rebooting', 50, /runCommand/],
    ['poweringOff', 0, /runCommand/],
  ] as const) {
    const scene = new FenceScene();
    scene.nowUs = 10_000;
    scene.records.set('b', { shutdown, ageMs });
    assert.match(scene.prove('v'), answer);
  }
});

test('a host that becomes unreachable just as its credentials expire is not fenced', () => {
  const reportOf = (validForMs: number) => {
    const view = new NodeView();
    view.credentialsExpireWithin = (ms) => validForMs <= ms;
    const dependencies = { view, labels: {}, figures: () => ({}) } as Parameters<
      typeof buildOwnHostReport
    >[0];
    return decodeReport(encodeReport(buildOwnHostReport(dependencies))) ?? assert.fail();
  };
  const [valid, expiring] = [reportOf(3_600_000), reportOf(60_000)];
  assert.ok(hasChangedSignificantly(valid, expiring));
  for (const [report, answer] of [
    [valid, /runCommand/],
    [expiring, /may still run/],
  ] as const) {
    const scene = new FenceScene();
    scene.nowUs = 10_000;
    scene.records.set('b', { ...report, ageMs: 10 });
    assert.match(scene.prove('v'), answer);
  }
});
