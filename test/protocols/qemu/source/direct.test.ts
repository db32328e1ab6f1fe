import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type DirectInput,
  DirectSource,
  type DirectTag,
} from '../../../../src/protocols/qemu/source/direct.ts';
import { DwcpError } from '../../../../src/util/errors.ts';
import { Bench, TIMEOUT } from './bench.ts';

type Direct = Bench<DirectTag, DirectInput>;

const CHANGED = new DwcpError('ERR_DWCP_GUEST_STATE', 'a disc was changed');

function pausing(hasDisks = false): Direct {
  const bench: Direct = new Bench(new DirectSource('vm', false, { socketPath: '/out', hasDisks }));
  bench.send({ type: 'stopAndCopy' }).status('running').answer('note moving');
  return bench.answer('checkUnchanged').answer('migrate-set-capabilities').answer('migrate');
}

function inLastRound(hasDisks = false): Direct {
  return pausing(hasDisks).event('MIGRATION', { status: 'pre-switchover' });
}

function fencing(): Direct {
  const bench = inLastRound().answer('checkRamLeftOut').answer('lastRound');
  return bench.answer('migrate-continue').send({ type: 'fence' });
}

test('the last scan waits for QEMU to pause, and the devices wait for the last pages', () => {
  assert.deepEqual(pausing().event('STOP').pending, []);
  assert.deepEqual(inLastRound().answer('checkRamLeftOut').pending, ['lastRound']);
  assert.deepEqual(inLastRound().answer('lastRound').pending, ['checkRamLeftOut']);
  const bench = fencing().status('finish-migrate').answer('checkUnchanged').answer('freeze');
  assert.deepEqual(bench.results, ['stopAndCopy ok', 'fence ok']);
});

test('with copied disks QEMU is left waiting, and the drives are checked before the freeze', () => {
  const bench = inLastRound(true).answer('checkRamLeftOut').answer('lastRound');
  assert.deepEqual([bench.pending, bench.results], [[], ['stopAndCopy ok']]);
  bench.send({ type: 'fence' }).status('finish-migrate').answer('checkUnchanged', CHANGED);
  assert.deepEqual([bench.pending, bench.results.at(-1)], [[], 'fence ERR_DWCP_GUEST_STATE']);
});

test('a VM that changed, runs, or has run again is not frozen for switchover', () => {
  for (const bench of [
    fencing().status('finish-migrate').answer('checkUnchanged', CHANGED),
    fencing().answer('checkUnchanged').status('running'),
    fencing().status('finish-migrate').event('RESUME').answer('checkUnchanged'),
  ]) {
    assert.deepEqual([bench.pending, bench.results.at(-1)], [[], 'fence ERR_DWCP_GUEST_STATE']);
  }
});

test('a QEMU that hangs while it pauses fails the switchover', () => {
  const bench = pausing().tick().answer('query-status', TIMEOUT);
  assert.deepEqual([bench.results, bench.tick().pending], [['stopAndCopy ERR_DWCP_TIMEOUT'], []]);
});

test('no device is sent after an abort', () => {
  const bench = inLastRound().answer('checkRamLeftOut').send({ type: 'close' });
  assert.deepEqual(bench.answer('lastRound').pending, []);
});
