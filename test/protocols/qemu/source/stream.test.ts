import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type StreamInput,
  StreamSource,
  type StreamTag,
} from '../../../../src/protocols/qemu/source/stream.ts';
import { DwcpError } from '../../../../src/util/errors.ts';
import { Bench, REFUSAL, TIMEOUT } from './bench.ts';

type Stream = Bench<StreamTag, StreamInput>;

const STOP_AND_COPY = { type: 'stopAndCopy', nowUs: 0 } as const;
const CHANGED = new DwcpError('ERR_DWCP_GUEST_STATE', 'a drive was changed');

function opened(): Stream {
  const options = { socketPath: '/out', route: 'pages' as const };
  const bench: Stream = new Bench(new StreamSource('vm', false, options));
  return bench.send({ type: 'opened' });
}

function measure(bench: Stream): Stream {
  const measurement = { nowUs: 1_000, undeliveredBytes: 0 };
  return bench.answer('query-migrate').send({ type: 'measured', measurement });
}

function finishPause(bench: Stream, status: string): Stream {
  return measure(bench.answer('migrate-set-parameters').status(status));
}

function pause(bench: Stream): Stream {
  return bench.status('running').answer('recordPauseCause stopped').answer('stop').status('paused');
}

function paused(): Stream {
  return finishPause(pause(opened().send(STOP_AND_COPY)), 'paused');
}

function switchingOver(): Stream {
  return finishPause(pause(opened().send(STOP_AND_COPY)), 'finish-migrate');
}

function inPostcopy(): Stream {
  const bench = pause(opened().send({ type: 'stopForPostcopy' }));
  return bench.status('paused').answer('checkUnchanged').send({ type: 'postcopy' });
}

test('the switchover records the pause cause, pauses the VM, checks that it is paused and unmodified, then freezes it', () => {
  const bench = paused().send({ type: 'freezeForSwitchover' }).status('finish-migrate');
  assert.deepEqual(bench.pending, ['checkUnchanged']);
  bench.answer('checkUnchanged').answer('freeze');
  assert.deepEqual(
    [bench.pending, bench.results],
    [[], ['stopAndCopy ok', 'freezeForSwitchover ok']],
  );
});

test('the downtime limit is not lifted for a QEMU that has begun its switchover on the pause', () => {
  const bench = opened().send(STOP_AND_COPY).status('running').answer('recordPauseCause stopped');
  bench.answer('stop').status('finish-migrate');
  assert.deepEqual(bench.pending, ['query-migrate', 'checkUnchanged']);
  assert.deepEqual(measure(bench).results, ['stopAndCopy ok']);
});

test('the freeze waits for a check of the VM that is under way, whichever answer comes first', () => {
  const freezing = (): Stream => switchingOver().send({ type: 'freezeForSwitchover' });
  assert.deepEqual(freezing().pending, ['checkUnchanged', 'query-status']);
  assert.deepEqual(freezing().status('finish-migrate').pending, ['checkUnchanged']);
  assert.deepEqual(freezing().answer('checkUnchanged').pending, ['query-status']);
  for (const [outcome, pending, results] of [
    [{}, ['freeze'], ['stopAndCopy ok']],
    [CHANGED, [], ['stopAndCopy ok', 'freezeForSwitchover ERR_DWCP_GUEST_STATE']],
  ] as const) {
    for (const bench of [
      freezing().status('finish-migrate').answer('checkUnchanged', outcome),
      freezing().answer('checkUnchanged', outcome).status('finish-migrate'),
    ])
      assert.deepEqual([bench.pending, bench.results], [pending, results]);
  }
});

test('a check of the VM that ended before the freeze was requested is repeated', () => {
  const bench = switchingOver().answer('checkUnchanged').send({ type: 'freezeForSwitchover' });
  bench.status('finish-migrate').answer('checkUnchanged', CHANGED);
  assert.deepEqual(bench.results, ['stopAndCopy ok', 'freezeForSwitchover ERR_DWCP_GUEST_STATE']);
});

test('a VM is not paused if the pause cause cannot be recorded, or after an abort', () => {
  const full = new DwcpError('ERR_DWCP_GUEST_FAILED', 'ENOSPC');
  const bench = opened()
    .send(STOP_AND_COPY)
    .status('running')
    .answer('recordPauseCause stopped', full);
  assert.deepEqual([bench.pending, bench.results], [[], ['stopAndCopy ERR_DWCP_GUEST_FAILED']]);
  const aborted = opened().send(STOP_AND_COPY).send({ type: 'close' }).status('running');
  assert.deepEqual(aborted.tick().pending, []);
});

test('a VM that its operator paused a moment ago arrives paused', () => {
  const bench = opened().send(STOP_AND_COPY).status('paused').answer('recordPauseCause own');
  const outcome = finishPause(bench, 'paused').effects.at(-1)?.outcome;
  assert.ok(outcome?.ok);
  assert.equal(Reflect.get(Object(outcome.value), 'staysPaused'), true);
});

test('if a QEMU that switches over only on a pause does so before the agent pauses it, the VM arrives paused', () => {
  const options = {
    socketPath: '/out',
    route: 'pages' as const,
    waitsForPause: true,
  };
  const waiting = (): Stream => new Bench(new StreamSource('vm', false, options));
  const staysPaused = (bench: Stream): unknown => {
    const outcome = finishPause(bench, 'finish-migrate').effects.at(-1)?.outcome;
    assert.ok(outcome?.ok);
    return Reflect.get(Object(outcome.value), 'staysPaused');
  };
  const early = waiting().event('STOP').status('finish-migrate').answer('recordPauseCause own');
  assert.equal(staysPaused(early.send(STOP_AND_COPY)), true);
  const late = waiting()
    .send(STOP_AND_COPY)
    .status('finish-migrate')
    .answer('recordPauseCause own');
  assert.equal(staysPaused(late), true);
  const asleep = waiting().event('SUSPEND').send(STOP_AND_COPY).status('finish-migrate');
  assert.equal(staysPaused(asleep), false);
});

test('a VM that runs, or has run again, is not frozen for switchover', () => {
  const expected = ['stopAndCopy ok', 'freezeForSwitchover ERR_DWCP_GUEST_STATE'];
  assert.deepEqual(
    paused().send({ type: 'freezeForSwitchover' }).status('running').results,
    expected,
  );
  const resumed = paused()
    .send({ type: 'freezeForSwitchover' })
    .status('finish-migrate')
    .event('RESUME');
  assert.deepEqual([resumed.answer('checkUnchanged').pending, resumed.results], [[], expected]);
});

test('post-copy is refused if QEMU paused the VM on its own, because QEMU could also resume the VM on its own', () => {
  const before = opened().send({ type: 'stopForPostcopy' }).status('finish-migrate');
  const between = opened().send({ type: 'stopForPostcopy' }).status('running');
  between.answer('recordPauseCause stopped').answer('stop').status('finish-migrate');
  for (const { results } of [before, between]) {
    assert.deepEqual(results, ['stopForPostcopy ERR_DWCP_GUEST_STATE']);
  }
});

test('post-copy survives an unresponsive QEMU, but fails on a refusal or a lost stream', () => {
  const bench = inPostcopy().answer('migrate-start-postcopy', TIMEOUT).tick();
  bench.answer('migrate-start-postcopy').event('MIGRATION', { status: 'completed' });
  assert.equal(bench.results.at(-1), 'postcopy ok');
  const refused = inPostcopy().answer('migrate-start-postcopy', REFUSAL);
  assert.equal(refused.results.at(-1), 'postcopy ERR_DWCP_QMP');
  const lost = inPostcopy().event('MIGRATION', { status: 'postcopy-paused' });
  assert.equal(lost.results.at(-1), 'postcopy ERR_DWCP_GUEST_FAILED');
});

test("polling an unresponsive QEMU does not fill the monitor's command queue", () => {
  const bench = opened();
  for (let ticks = 0; ticks < 100; ticks += 1) bench.tick();
  assert.deepEqual(bench.pending, ['query-migrate']);
});

test('a round ends when QEMU pauses the VM on its own, even if the first query-status times out', () => {
  const bench = opened().send({ type: 'round', nowUs: 0 }).answer('migrate').event('STOP');
  bench.answer('query-status', TIMEOUT).tick().answer('query-migrate').status('finish-migrate');
  const measurement = { nowUs: 1_000, undeliveredBytes: 2 ** 20 };
  assert.deepEqual(bench.send({ type: 'measured', measurement }).results, ['round ok']);
});

test('the stream is read to its end once the switchover begins, whoever begins it', () => {
  const readsToEnd = ({ effects }: Stream) => effects.some(({ type }) => type === 'readToEnd');
  const copying = () => opened().send({ type: 'round', nowUs: 0 }).answer('migrate');
  const betweenRounds = measure(
    copying().event('MIGRATION_PASS', { pass: 2 }).send({ type: 'drained' }),
  );
  assert.equal(readsToEnd(betweenRounds), false);
  assert.equal(readsToEnd(betweenRounds.send(STOP_AND_COPY)), true);
  assert.equal(readsToEnd(copying().event('STOP').status('finish-migrate')), true);
});

test("a STOP event followed by two MIGRATION_PASS events is recorded as an operator's pause", () => {
  const isOperators = (...names: string[]): boolean => {
    const bench = opened();
    for (const name of names) bench.send({ type: 'event', event: { name, data: {} } });
    return bench.pending.includes('recordPauseCause own');
  };
  const PASS = 'MIGRATION_PASS';
  assert.equal(isOperators('STOP', PASS, PASS), true);
  assert.equal(isOperators(PASS, 'STOP', PASS), false);
  assert.equal(isOperators('STOP', PASS, 'RESUME', PASS, 'STOP', PASS), false);
});

test('a throttle is lifted on request, when the migration ends, and only once the VM is paused', () => {
  const endings = [
    (bench: Stream) => bench.send({ type: 'throttle', percent: 0 }),
    (bench: Stream) => bench.send({ type: 'close' }),
    (bench: Stream) => bench.event('STOP'),
  ];
  for (const end of endings) {
    const bench = opened().send({ type: 'throttle', percent: 90 });
    bench.answer('query-cpus-fast', [{ 'thread-id': 7 }]).answer('throttle');
    const isLifted = () => bench.effects.some(({ type }) => type === 'liftThrottle');
    bench.send(STOP_AND_COPY);
    assert.deepEqual([bench.results, isLifted()], [['throttle ok'], false]);
    end(bench);
    assert.ok(isLifted());
  }
});

test("a throttle is lifted when QEMU pauses the VM for its switchover, but not for an operator's pause", () => {
  for (const status of ['finish-migrate', 'paused']) {
    const bench = opened().send({ type: 'throttle', percent: 90 });
    bench.answer('query-cpus-fast', [{ 'thread-id': 7 }]).answer('throttle');
    bench.event('STOP').status(status);
    const isLifted = bench.effects.some(({ type }) => type === 'liftThrottle');
    assert.equal(isLifted, status === 'finish-migrate');
  }
});
