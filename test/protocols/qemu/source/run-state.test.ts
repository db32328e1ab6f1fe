import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PauseCause } from '../../../../src/ports/vmm/process.ts';
import {
  type RunStateInput,
  type RunStateTag,
  RunStateTracker,
} from '../../../../src/protocols/qemu/source/run-state.ts';
import { DwcpError } from '../../../../src/util/errors.ts';
import { Bench, REFUSAL, TIMEOUT } from './bench.ts';

const GONE = new DwcpError('ERR_DWCP_GUEST_FAILED', 'QEMU is gone');

function reclaiming(cause: PauseCause): Bench<RunStateTag, RunStateInput> {
  const bench = new Bench<RunStateTag, RunStateInput>(new RunStateTracker('vm', cause));
  return bench.send({ type: 'reclaim', cause });
}

test('only a VM that a migration paused is resumed', () => {
  const resumed = (cause: PauseCause): string[] =>
    ['running', 'paused', 'prelaunch', 'postmigrate', 'shutdown', 'io-error'].filter((status) =>
      reclaiming(cause).answer('query-migrate').status(status).pending.includes('cont'),
    );
  assert.deepEqual(resumed('own'), []);
  assert.deepEqual(resumed('moving'), ['postmigrate']);
  assert.deepEqual(resumed('stopped'), ['paused', 'prelaunch', 'postmigrate']);
});

test("QEMU is thawed, and its migration is cancelled once and awaited, before the VM's state is read", () => {
  const bench = reclaiming('stopped');
  assert.equal(bench.effects[0]?.type, 'thaw');
  bench.answer('query-migrate', { status: 'active' }).answer('migrate_cancel').tick();
  bench.answer('query-migrate', { status: 'cancelling' });
  assert.deepEqual(bench.pending, []);
  bench.tick().answer('query-migrate', { status: 'cancelled' }).status('paused').answer('cont');
  assert.deepEqual(bench.results, ['reclaimed ok']);
});

test('an unresponsive QEMU is queried until it replies, and a refusal is not retried', () => {
  const bench = reclaiming('stopped');
  for (let tries = 0; tries < 100; tries += 1) bench.answer('query-migrate', TIMEOUT).tick();
  bench.answer('query-migrate').status('paused').answer('cont', TIMEOUT).tick();
  assert.deepEqual(bench.results, []);
  bench.answer('query-migrate').status('paused').answer('cont', REFUSAL);
  assert.deepEqual(bench.results, ['reclaimed ERR_DWCP_QMP']);
});

test('a VM whose failed migration is not finalized yet is resumed once it is', () => {
  const bench = reclaiming('stopped');
  bench.answer('query-migrate', { status: 'failed' }).status('finish-migrate');
  assert.deepEqual(bench.pending, []);
  bench.tick().answer('query-migrate', { status: 'failed' }).status('paused');
  assert.deepEqual(bench.pending, ['cont']);
});

test('a second resume request joins the first, so that no retry carries over into the next migration', () => {
  const bench = reclaiming('stopped').send({ type: 'reclaim', cause: 'stopped' });
  bench.answer('query-migrate').status('running').tick();
  assert.deepEqual([bench.pending, bench.results], [[], ['reclaimed ok']]);
});

test('resume retries stop when the QEMU process exits, and a detached VM is not thawed', () => {
  const bench = reclaiming('stopped').answer('query-migrate', TIMEOUT);
  bench.send({ type: 'exited', error: GONE }).tick();
  assert.deepEqual([bench.pending, bench.results], [[], ['reclaimed ERR_DWCP_GUEST_FAILED']]);
  const detached = new RunStateTracker('vm', 'stopped');
  detached.step({ type: 'detached' });
  const types = detached.step({ type: 'reclaim', cause: 'stopped' }).map(({ type }) => type);
  assert.deepEqual(types, ['reclaimed']);
});

test('a poll corrects the recorded pause cause of a VM found running, except during a migration', () => {
  const machine = new RunStateTracker('vm', 'stopped');
  const settles = (runs: boolean): boolean =>
    machine.step({ type: 'polled', runs, cause: 'stopped' }).some(({ type }) => type === 'settle');
  assert.deepEqual([settles(false), settles(true)], [false, true]);
  machine.step({ type: 'beginOutgoing' });
  assert.equal(settles(true), false);
});
