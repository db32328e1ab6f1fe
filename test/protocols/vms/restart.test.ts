import assert from 'node:assert/strict';
import { test } from 'node:test';
import { VM_DEFINITION_PREFIX } from '../../../src/ports/ownership/types.ts';
import type { RunEnding } from '../../../src/ports/ownership/wanted.ts';
import { END_REASONS } from '../../../src/protocols/events/reasons.ts';
import { decodeCommand, encodeCommand } from '../../../src/protocols/ownership/codec.ts';
import { OwnershipMachine } from '../../../src/protocols/ownership/machine.ts';
import { buildStartNonce } from '../../../src/protocols/ownership/start-nonce.ts';
import { bootAction, refusalToStartProcess } from '../../../src/protocols/vms/boot.ts';
import { Define } from '../../../src/protocols/vms/define.ts';
import { FailoverQueue } from '../../../src/protocols/vms/failover-queue.ts';
import { embedderRefusalError } from '../../../src/protocols/vms/preparation.ts';
import { type LoopInput, RestartLoop } from '../../../src/protocols/vms/restart/loop.ts';
import { Restart } from '../../../src/protocols/vms/restart/restart.ts';
import { vmsAwaitingRestart } from '../../../src/protocols/vms/restart/waiting.ts';
import {
  isRestartWanted,
  unfinishedStopWarnings,
} from '../../../src/protocols/vms/restart/wanted.ts';
import { procedureFor } from '../../../src/protocols/vms/serve.ts';
import { Start } from '../../../src/protocols/vms/start.ts';
import { Stop } from '../../../src/protocols/vms/stop.ts';
import { Takeover } from '../../../src/protocols/vms/takeover.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { ADMITTED, BEGIN, DONE, Scene, SPEC, shown, steps, surveyed } from './scene.ts';

const SECOND = 1_000_000;
const UPGRADE = { type: 'upgrade', host: 'a', identity: 'a'.repeat(32) } as const;
const DEFINITION = { type: 'put', host: 'a', key: `${VM_DEFINITION_PREFIX}x` } as const;
const error = new DwcpError('ERR_DWCP_GUEST_FAILED', 'its image is locked');

/** The VM x has autostart, and has ended. */
function ended(ending: RunEnding, host = 'a', bootId = 'now'): Scene {
  const scene = Object.assign(new Scene(), { hasAutostart: true });
  scene.log.apply(UPGRADE);
  scene.log.apply({ ...DEFINITION, revision: 0, text: '{}' });
  assert.ok(report(scene, run(scene, host), ending, host, bootId));
  return scene;
}

function run({ log }: Scene, host: string, boots = true, vm = 'x'): number {
  const epoch = log.apply({ type: 'register', vm, host }).vm?.epoch ?? assert.fail();
  if (boots) assert.ok(log.apply({ type: 'ran', vm, host, epoch, images: [] }).ok);
  assert.ok(log.apply({ type: 'unregister', vm, host, epoch }).ok);
  return epoch;
}

function report(
  { log }: Scene,
  epoch: number,
  ending: RunEnding,
  host = 'a',
  bootId = 'now',
  vm = 'x',
) {
  const command = { type: 'ended', vm, host, epoch, ending, bootId } as const;
  assert.deepEqual(decodeCommand(encodeCommand(command)), command);
  return log.apply(command).ok;
}

const isWanted = ({ known }: Scene) => isRestartWanted('x', known);
const waitsFor = ({ known }: Scene) => vmsAwaitingRestart(known, new Map())[0]?.waitsFor ?? '';

test('a VM restarts immediately after a crash, at the next boot after a host shutdown, and never after a stop', () => {
  const endings = [
    'crashed',
    'hostDown',
    'shutDown',
    'unexplained',
    'crashLoop',
    'stopped',
  ] as const;
  const restarted = (bootId: string) =>
    endings.filter((each) => isWanted(ended(each, 'a', bootId)));
  assert.deepEqual(restarted('now'), ['crashed', 'hostDown']);
  assert.deepEqual(restarted('earlier'), endings.slice(0, -1));
  assert.deepEqual(
    endings.filter((each) => waitsFor(ended(each)) === ''),
    ['shutDown', 'stopped'],
  );
});

test('a VM without autostart or fencing stays off, and is reported as down', () => {
  const scene = Object.assign(ended('crashed'), { hasAutostart: false });
  assert.ok(!isWanted(scene));
  assert.match(waitsFor(scene), /crashed on a; run "dwcp vm start x"/);
});

test('a domain that was saved when its host went down continues there without autostart', () => {
  const saved = (ending: RunEnding, host = 'a', isSaved = true): Scene => {
    const scene = Object.assign(ended(ending, host, 'earlier'), { hasAutostart: false });
    const spec = { uuid: 'u', xml: '', sharedDisks: [], host, epoch: 1, isSaved };
    scene.domains.set('x', { spec: { kind: 'libvirt', ...spec }, autostart: false });
    return scene;
  };
  assert.ok(isWanted(saved('hostDown')));
  for (const ending of ['shutDown', 'unexplained', 'stopped'] as const)
    assert.ok(!isWanted(saved(ending)), ending);
  assert.ok(!isWanted(saved('hostDown', 'a', false)));
  assert.ok(!isWanted(saved('hostDown', 'b')));
  assert.equal(waitsFor(saved('hostDown', 'b')), 'it went down with b; a restart follows');
});

test('a VM that the guard killed is not said to have gone down with its host', () => {
  for (const reason of [END_REASONS.guard, END_REASONS.guardWithoutAgent]) {
    const scene = ended('hostDown');
    const epoch = run(scene, 'a');
    const end = { host: 'a', epoch, ending: 'hostDown', bootId: null, event: { reason } } as const;
    scene.pendingEnds.set('x', end);
    assert.match(waitsFor(scene), /the guard killed it on a; a restart follows/);
    scene.pendingEnds.clear();
    assert.ok(scene.log.apply({ type: 'ended', vm: 'x', ...end }).ok);
    assert.match(waitsFor(scene), /the guard killed it on a; a restart follows/);
    assert.ok(report(scene, run(scene, 'a'), 'hostDown'));
    assert.match(waitsFor(scene), /it went down with a/);
  }
});

test("a VM's desired state survives failed starts and a snapshot of the log", () => {
  const scene = ended('crashed');
  run(scene, 'c', false);
  scene.log.apply({ type: 'waits', vm: 'x', host: 'c', obstacle: error.message });
  const copy = Object.assign(new Scene(), { hasAutostart: true });
  copy.log.restore(scene.log.encode());
  assert.deepEqual([isWanted(copy), waitsFor(copy)], [true, error.message]);
});

test('a later run, a stop, a claim or removing the definition cancels a pending restart, despite a late crash report', () => {
  const changes = [
    (scene: Scene) => run(scene, 'a'),
    (scene: Scene) => run(scene, 'b'),
    (scene: Scene) => report(scene, 1, 'stopped', 'c'),
    ({ log }: Scene) => log.apply({ ...DEFINITION, revision: 1, text: null }),
    ({ log }: Scene) => {
      log.apply({ type: 'register', vm: 'x', host: 'a' });
      log.apply({ type: 'claim', vm: 'x', host: 'c', epoch: 2, operator: 'eve' });
    },
  ];
  for (const change of changes) {
    const scene = ended('crashed');
    change(scene);
    report(scene, 1, 'crashed');
    assert.ok(!isWanted(scene), String(change));
  }
});

test("under PBFT only a VM's own host may change its desired state", () => {
  const { log } = ended('crashed');
  const stop = { type: 'ended', vm: 'x', epoch: 1, ending: 'stopped', bootId: null } as const;
  const by = (host: string) =>
    log.wantedVmStates.apply({ ...stop, host }, log.histories.get('x'), false);
  assert.deepEqual([by('c'), by('a')], ['otherOwner', null]);
});

test('a stop is first recorded in the log, and also cancels a restart in progress', () => {
  const scene = ended('hostDown');
  const boot = { ...bootAction('x', SPEC, scene.known), isRestart: true } as const;
  assert.equal(refusalToStartProcess('x', boot, scene.known), null);
  const stop = procedureFor({ type: 'stop', vm: 'x', force: false }, scene.known);
  assert.deepEqual(steps(stop, BEGIN, DONE), ['catchUp', 'recordStop']);
  scene.pendingEnds.set('x', { host: 'a', epoch: 1, ending: 'stopped', bootId: null });
  assert.match(refusalToStartProcess('x', boot, scene.known)?.message ?? '', /stopped/);
  assert.deepEqual(steps(stop, DONE, DONE), ['ended', 'unregister']);
});

test("stopping a crashed VM cancels an operator's start that is in progress, but not a start requested afterwards", () => {
  const scene = ended('crashed');
  const planBoot = () => {
    const core = procedureFor({ type: 'start', vm: 'x' }, scene.known);
    return (
      [BEGIN, DONE].flatMap((input) => core.step(input)).find((each) => each.type === 'boot') ??
      assert.fail()
    );
  };
  const boot = planBoot();
  assert.equal(refusalToStartProcess('x', boot, scene.known), null);
  assert.ok(report(scene, scene.log.histories.get('x')?.lastEpoch ?? 0, 'stopped'));
  assert.match(refusalToStartProcess('x', boot, scene.known)?.message ?? '', /was stopped/);
  assert.equal(refusalToStartProcess('x', planBoot(), scene.known), null);
});

test('the start of a crashed VM tries no second host if the VM was stopped while the first host was preparing', () => {
  const afterRefusal = (ending: RunEnding): readonly string[] => {
    const scene = Object.assign(ended(ending), { dead: [] });
    const start = new Start('x', undefined, scene.known);
    assert.equal(steps(start, BEGIN, DONE, surveyed({ a: [], c: [] }), ADMITTED).at(-1), 'start a');
    assert.ok(report(scene, scene.log.histories.get('x')?.lastEpoch ?? 0, 'stopped'));
    return steps(start, { type: 'failed', error: embedderRefusalError('x', 'a', 'no') }, ADMITTED);
  };
  assert.deepEqual(afterRefusal('crashed'), ['admit c', 'ERR_DWCP_GUEST_STATE']);
  assert.deepEqual(afterRefusal('stopped'), ['admit c', 'start c']);
});

test('a VM on a dead host can be stopped without that host, and then does not fail over', () => {
  const scene = ended('stopped');
  const { log, known } = scene;
  log.apply({ type: 'register', vm: 'x', host: 'c' });
  report(scene, 2, 'hostDown', 'c');
  scene.dead = ['c'];
  const due = () => new FailoverQueue(known).step({ type: 'due', hosts: ['c'] });
  assert.equal(due().length, 1);
  const takeover = new Takeover('x', known);
  const proof = { owner: 'c', epoch: 2, bootCount: undefined };
  assert.equal(steps(takeover, BEGIN, DONE, DONE, { type: 'fenced', proof }).at(-1), 'claim');
  const stop = new Stop('x', {}, known);
  assert.deepEqual(steps(stop, BEGIN, surveyed({ a: [] })), ['survey', 'stop a']);
  log.apply({ type: 'ended', vm: 'x', host: 'a', epoch: 2, ending: 'stopped', bootId: null });
  assert.deepEqual([shown(stop.step(DONE)), due()], ['ok', []]);
  log.apply({ type: 'claim', vm: 'x', host: 'a', epoch: 2, operator: 'fencing' });
  assert.equal(shown(takeover.step(DONE)), 'ERR_DWCP_GUEST_STATE');
});

test('a failed restart backs off, and tries other hosts only if the VM can fail over', () => {
  const attempts = (canFailOver: boolean) => {
    const loop = new RestartLoop(Object.assign(ended('hostDown'), { canFailOver }).known, 0);
    const made: string[] = [];
    for (let nowUs = 0; nowUs <= 90 * SECOND; nowUs += SECOND) {
      for (let [next] = loop.step({ type: 'poll', nowUs }); next && next.type !== 'waits'; ) {
        const failedOn = next.type === 'restartElsewhere' ? next.failedHosts : [];
        const host = ['a', 'c'].find((each) => !failedOn.includes(each)) ?? null;
        if (host !== null) made.push(`${host}${nowUs / SECOND}`);
        [next] = loop.step({ type: 'tried', vm: 'x', host, error, nowUs });
      }
    }
    return made.join(' ');
  };
  assert.equal(attempts(true), 'a0 c2 a6 c14 a30 c60 a90');
  assert.equal(attempts(false), 'a0 a2 a6 a14 a30 a60 a90');
});

test('a crashed VM of a dead host is restarted elsewhere only by the leader, and only if the VM can fail over', () => {
  const first = (change: Partial<Scene>) => {
    const { known } = Object.assign(ended('crashed', 'b'), { canFailOver: true }, change);
    return new RestartLoop(known, 0).step({ type: 'poll', nowUs: 0 })[0]?.type;
  };
  assert.equal(first({}), 'restartElsewhere');
  for (const change of [{ leader: 'c' }, { dead: [] }, { canFailOver: false }])
    assert.equal(first(change), undefined);
});

test('a VM is not restarted after its fifth crash in ten minutes, but always after less frequent crashes', () => {
  const restarts = (everyUs: number) => {
    const scene = ended('crashed');
    const loop = new RestartLoop(scene.known, 0);
    for (let count = 0; count < 10; count += 1) {
      if (loop.step({ type: 'poll', nowUs: count * everyUs })[0]?.type === 'giveUp') return count;
      const nowUs = count * everyUs + 10 * SECOND;
      assert.equal(loop.step({ type: 'poll', nowUs })[0]?.type, 'restartHere');
      const epoch = run(scene, 'a');
      loop.step({ type: 'tried', vm: 'x', host: 'a', error: null, nowUs });
      report(scene, epoch, 'crashed');
    }
    return 'unlimited';
  };
  assert.deepEqual([restarts(60 * SECOND), restarts(200 * SECOND)], [4, 'unlimited']);
});

test('a drained host boots nothing, even if the drain came during the start', () => {
  const scene = ended('hostDown');
  const boot = bootAction('x', SPEC, scene.known);
  scene.drained = ['a'];
  assert.deepEqual(steps(new Restart('x', scene.known), BEGIN, DONE), [
    'catchUp',
    'ERR_DWCP_PLACEMENT',
  ]);
  assert.match(refusalToStartProcess('x', boot, scene.known)?.hint ?? '', /dwcp host restore a/);
});

test('the log accepts desired states only once every host supports data format 4', () => {
  const log = new OwnershipMachine({ initialVoters: ['a', 'b'] });
  const latest = buildStartNonce('0'.repeat(16), '1');
  const older = latest.replace('.v4', '');
  const begin = (host: string, bootCount: number, nonce: string) =>
    log.apply({ type: 'begin', host, bootCount, nonce }).ok;
  const takes = () => log.supportsCommand({ type: 'waits', vm: 'x', host: 'a', obstacle: '' });
  assert.ok(begin('a', 1, latest) && begin('b', 1, older) && log.apply(UPGRADE).ok);
  assert.deepEqual(
    [log.format.hasIdentity, takes(), log.upgrade.hostsBlockingUpgrade()],
    [true, false, ['b']],
  );
  assert.ok(begin('b', 2, latest) && !takes());
  log.apply({ ...UPGRADE, identity: 'b'.repeat(32) });
  assert.deepEqual(
    [takes(), log.upgrade.identity, begin('b', 3, older)],
    [true, UPGRADE.identity, false],
  );
});

test('autostart is refused until the cluster keeps the histories of VMs', () => {
  const define = new Define('x', SPEC, new Scene().known, { autostart: true });
  define.step(BEGIN);
  assert.equal(shown(define.step(DONE)), 'ERR_DWCP_UNSUPPORTED');
});

test('a VM that did not resume after its migration is reported by its destination', (t) => {
  const scene = ended('stopped', 'b');
  const { log } = scene;
  const epoch = log.apply({ type: 'register', vm: 'x', host: 'b' }).vm?.epoch ?? assert.fail();
  const migration = { vm: 'x', epoch, migrationId: 'm' };
  assert.ok(log.apply({ type: 'ran', vm: 'x', host: 'b', epoch, images: [] }).ok);
  assert.ok(log.apply({ type: 'prepare', ...migration, from: 'b', to: 'a' }).ok);
  assert.ok(log.apply({ type: 'commit', ...migration, host: 'a' }).ok);
  assert.match(waitsFor(scene), /no process on a .* whether b has a frozen copy/);
  t.mock.method(scene.known, 'isMigrating', () => true);
  assert.equal(waitsFor(scene), '');
});

test('a warning is raised for a guest that ignores a stop, but not for the next run of a stopped VM', () => {
  const scene = Object.assign(ended('stopped'), { processes: ['x'] });
  const { vm } = scene.log.apply({ type: 'register', vm: 'x', host: 'a' });
  assert.deepEqual(unfinishedStopWarnings(scene.known), []);
  assert.ok(report(scene, vm?.epoch ?? 0, 'stopped'));
  assert.match(unfinishedStopWarnings(scene.known).join(), /^x was asked to stop but still runs/);
});

test('a VM that is slow to start does not block other restarts, and is not started twice', () => {
  const scene = ended('hostDown');
  scene.log.apply({ ...DEFINITION, key: `${VM_DEFINITION_PREFIX}y`, revision: 0, text: '{}' });
  assert.ok(report(scene, run(scene, 'a', true, 'y'), 'hostDown', 'a', 'now', 'y'));
  const loop = new RestartLoop(scene.known, 0);
  const started = (input: LoopInput): string =>
    loop
      .step(input)
      .map(({ vm }) => vm)
      .join();
  const poll = { type: 'poll', nowUs: 0 } as const;
  const tried = { type: 'tried', host: 'a', error: null, nowUs: 0 } as const;
  assert.deepEqual([started(poll), started(poll)], ['x', '']);
  assert.equal(started({ type: 'slow', vm: 'x', nowUs: 0 }), 'y');
  assert.equal(started({ ...tried, vm: 'y' }), '');
  assert.equal(started({ ...poll, nowUs: 60 * SECOND }), 'y');
  assert.equal(started({ ...tried, vm: 'x' }), '');
});

test('a virsh start is refused after a shutdown, a drain or a stop that comes while the VM is registered', () => {
  const plan = { type: 'expectDomain', isCancellableByStop: true } as const;
  const refusal = (known: Scene['known']) => refusalToStartProcess('x', plan, known)?.message ?? '';
  const { known } = new Scene();
  assert.match(refusal({ ...known, isShuttingDown: () => true }), /shutting down/);
  assert.match(refusal({ ...known, isDrained: () => true }), /drained/);
  assert.match(refusal(ended('stopped').known), /was stopped while it was starting/);
});

test('an urgent VM is restarted first, but its failures do not starve the others', () => {
  const scene = ended('hostDown');
  scene.log.apply({ ...DEFINITION, key: `${VM_DEFINITION_PREFIX}y`, revision: 0, text: '{}' });
  assert.ok(report(scene, run(scene, 'a', true, 'y'), 'hostDown', 'a', 'now', 'y'));
  scene.setPriority('y', 'urgent');
  const loop = new RestartLoop(scene.known, 0);
  const order: string[] = [];
  for (let nowUs = 0, vm = loop.step({ type: 'poll', nowUs })[0]?.vm ?? ''; order.length < 4; ) {
    order.push(vm);
    nowUs += 60 * SECOND;
    vm = loop.step({ type: 'tried', vm, host: 'a', error, nowUs }).at(-1)?.vm ?? '';
  }
  assert.deepEqual(order, ['y', 'x', 'y', 'x']);
});
