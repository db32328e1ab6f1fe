import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DirectInput,
  DirectSource,
  type DirectTag,
} from '../../../../src/protocols/qemu/source/direct.ts';
import { DwcpError } from '../../../../src/util/errors.ts';
import { Bench, TIMEOUT } from './bench.ts';

type DirectSourceBench = Bench<DirectTag, DirectInput>;

const limits = { maxDowntimeMs: 300, maxDowntimeCeilingMs: 1000 };
const CHANGED = new DwcpError('ERR_DWCP_GUEST_STATE', 'a disc was changed');

function pausing(hasDisks = false, status = 'running'): DirectSourceBench {
  const bench: DirectSourceBench = new Bench(
    new DirectSource('vm', false, {
      limits,
      socketPath: '/out',
      copiesDisks: hasDisks,
      mayRunNestedGuest: false,
    }),
  );
  bench.send({ type: 'stopAndCopy' }).status(status);
  bench.answer(status === 'running' ? 'recordPauseCause moving' : 'recordPauseCause own');
  return bench.answer('checkUnchanged').answer('migrate-set-capabilities').answer('migrate');
}

function inLastRound(hasDisks = false): DirectSourceBench {
  return pausing(hasDisks).event('MIGRATION', { status: 'pre-switchover' });
}

function freezingSource(): DirectSourceBench {
  const bench = inLastRound().answer('checkRamLeftOut').answer('lastRound');
  return bench.answer('migrate-continue').send({ type: 'freezeForSwitchover' });
}

test('the last scan waits for QEMU to pause, and the device state is sent after the last pages', () => {
  assert.deepEqual(pausing().event('STOP').status('finish-migrate').pending, []);
  assert.deepEqual(inLastRound().answer('checkRamLeftOut').pending, ['lastRound']);
  assert.deepEqual(inLastRound().answer('lastRound').pending, ['checkRamLeftOut']);
  const bench = freezingSource().status('finish-migrate').answer('checkUnchanged').answer('freeze');
  assert.deepEqual(bench.results, ['stopAndCopy ok', 'freezeForSwitchover ok']);
});

test('rounds go on until QEMU pauses the VM, and one that spans the pause is not the last', () => {
  const bench = pausing().tick().answer('round').tick();
  bench.event('MIGRATION', { status: 'pre-switchover' });
  assert.ok(!bench.pending.includes('lastRound'));
  bench.answer('round').answer('checkRamLeftOut').answer('lastRound').answer('migrate-continue');
  assert.deepEqual(bench.results, ['stopAndCopy ok']);
  assert.ok(!bench.tick().pending.includes('round'));
});

test("busy video memory raises QEMU's limit up to the ceiling, and then fails the migration", () => {
  const bench = pausing();
  for (const normal of [9, 11, 12, 22, 33, 43, 44]) {
    assert.deepEqual(bench.results, []);
    bench
      .tick()
      .answer('query-migrate', { status: 'active', ram: { normal, total: 40_960 } })
      .answer('round');
  }
  assert.deepEqual(
    bench.effects.flatMap(({ args }) => args?.['downtime-limit'] ?? []),
    [150, 300, 1000],
  );
  assert.deepEqual(bench.results, ['stopAndCopy ERR_DWCP_NOT_CONVERGING']);
});

test('a pause or a resume while QEMU sends video memory holds at the destination', () => {
  for (const [before, event, after, cause] of [
    ['running', 'STOP', 'paused', 'own'],
    ['paused', 'RESUME', 'running', 'moving'],
  ] as const) {
    const bench = pausing(true, before)
      .event(event)
      .status(after)
      .answer(`recordPauseCause ${cause}`);
    bench
      .event('MIGRATION', { status: 'pre-switchover' })
      .answer('checkRamLeftOut')
      .answer('lastRound');
    assert.deepEqual(bench.effects.at(-1)?.outcome, {
      ok: true,
      value: { staysPaused: after === 'paused' },
    });
  }
});

test('when disks are copied, QEMU stays in pre-switchover after the last round, and a changed drive fails the freeze', () => {
  const bench = inLastRound(true).answer('checkRamLeftOut').answer('lastRound');
  assert.deepEqual([bench.pending, bench.results], [[], ['stopAndCopy ok']]);
  bench
    .send({ type: 'freezeForSwitchover' })
    .status('finish-migrate')
    .answer('checkUnchanged', CHANGED);
  assert.deepEqual(
    [bench.pending, bench.results.at(-1)],
    [[], 'freezeForSwitchover ERR_DWCP_GUEST_STATE'],
  );
});

test('a VM that the operator had paused is marked to stay paused at the destination', () => {
  const staysPaused = (status: string): unknown => {
    const bench = pausing(true, status).event('MIGRATION', { status: 'pre-switchover' });
    const { outcome } = bench.answer('checkRamLeftOut').answer('lastRound').effects.at(-1) ?? {};
    return outcome?.ok && (outcome.value as { readonly staysPaused?: boolean }).staysPaused;
  };
  assert.deepEqual([staysPaused('running'), staysPaused('paused')], [false, true]);
});

test('a check of the VM that passed before the freeze was requested is repeated', () => {
  const bench = inLastRound().answer('checkRamLeftOut').answer('lastRound');
  bench.answer('migrate-continue').answer('checkUnchanged').send({ type: 'freezeForSwitchover' });
  bench.status('finish-migrate').answer('checkUnchanged', CHANGED);
  assert.deepEqual(bench.results, ['stopAndCopy ok', 'freezeForSwitchover ERR_DWCP_GUEST_STATE']);
});

test('a VM is not frozen for switchover if it was modified, is running, or was resumed after its pause', () => {
  for (const bench of [
    freezingSource().status('finish-migrate').answer('checkUnchanged', CHANGED),
    freezingSource().answer('checkUnchanged').status('running'),
    freezingSource().status('finish-migrate').event('RESUME').answer('checkUnchanged'),
  ]) {
    assert.deepEqual(
      [bench.pending, bench.results.at(-1)],
      [[], 'freezeForSwitchover ERR_DWCP_GUEST_STATE'],
    );
  }
});

test('a QEMU that hangs while it pauses fails the switchover', () => {
  const bench = pausing().tick().answer('query-status', TIMEOUT);
  bench.answer('round', TIMEOUT).answer('query-migrate', TIMEOUT);
  assert.deepEqual([bench.results, bench.tick().pending], [['stopAndCopy ERR_DWCP_TIMEOUT'], []]);
});

function throttled(): DirectSourceBench {
  const bench: DirectSourceBench = new Bench(
    new DirectSource('vm', false, {
      limits,
      socketPath: '/out',
      copiesDisks: false,
      mayRunNestedGuest: false,
    }),
  );
  const cpus = [{ 'thread-id': 7 }, { 'thread-id': 7 }, { 'thread-id': 'eight' }];
  return bench.send({ type: 'throttle', percent: 25 }).answer('query-cpus-fast', cpus);
}

function isLifted({ effects }: DirectSourceBench): boolean {
  return effects.some(({ type }) => type === 'liftThrottle');
}

test('vCPU throttling is renewed periodically, and lifted once QEMU has paused the VM', () => {
  const bench = throttled().answer('throttle').tick().answer('throttle', TIMEOUT).tick();
  assert.deepEqual(bench.effects.at(-1), {
    type: 'throttle',
    tag: 'renewal',
    threads: [7],
    percent: 25,
  });
  bench
    .answer('throttle')
    .send({ type: 'stopAndCopy' })
    .status('running')
    .answer('recordPauseCause moving');
  bench.answer('checkUnchanged').answer('migrate-set-capabilities').answer('migrate');
  assert.deepEqual([bench.results, isLifted(bench)], [['throttle ok'], false]);
  bench.event('MIGRATION', { status: 'pre-switchover' }).tick();
  assert.deepEqual([bench.pending, isLifted(bench)], [['checkRamLeftOut', 'lastRound'], true]);
});

test('a throttle that fails or is aborted is lifted, and never renewed', () => {
  for (const bench of [
    throttled().answer('throttle', TIMEOUT),
    throttled().send({ type: 'close' }).answer('throttle'),
    throttled().answer('throttle').send({ type: 'close' }),
  ]) {
    assert.deepEqual([isLifted(bench), bench.tick().pending], [true, []]);
  }
});

test('no device state is sent after an abort', () => {
  const bench = inLastRound().answer('checkRamLeftOut').send({ type: 'close' });
  assert.deepEqual(bench.answer('lastRound').pending, []);
});

test('QEMU is not told to migrate in a run state that is not known to be safe', () => {
  for (const status of ['restore-vm', 'save-vm', 'debug', 'of-a-later-qemu']) {
    const options = { limits, socketPath: '/out', copiesDisks: false, mayRunNestedGuest: false };
    const bench: DirectSourceBench = new Bench(new DirectSource('vm', false, options));
    bench.send({ type: 'stopAndCopy' }).status(status).answer('checkUnchanged');
    assert.deepEqual([bench.pending, bench.results], [[], ['stopAndCopy ERR_DWCP_GUEST_STATE']]);
  }
});
