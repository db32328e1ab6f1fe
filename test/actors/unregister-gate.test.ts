import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UnregisterGate } from '../../src/actors/vms/unregister-gate.ts';
import type { Ownership } from '../../src/ports/group/ownership.ts';
import { ManualClock } from '../conformance/manual-clock.ts';

const UNREGISTER = { type: 'unregister', vm: 'web', host: 'a', epoch: 3 } as const;

/** A gate whose VM is still guarded, and a proposal that waits for one second there. */
function setUp() {
  const clock = new ManualClock();
  const sentTimeoutsMs: (number | null)[] = [];
  const errors: string[] = [];
  const propose: Ownership['propose'] = (_, timeoutMs) => void sentTimeoutsMs.push(timeoutMs);
  const gate = new UnregisterGate({ propose } as Ownership, clock, true);
  gate.propose([UNREGISTER], null, (each) => errors.push(each.ok ? '' : each.error.message), 1_000);
  return { clock, gate, sentTimeoutsMs, errors };
}

test('a VM is unregistered once it has left the guard, and the log may then take its time', () => {
  const { clock, gate, sentTimeoutsMs, errors } = setUp();
  gate.update(() => true);
  assert.deepEqual(sentTimeoutsMs, []);
  gate.update(() => false);
  clock.advance(2_000_000);
  assert.deepEqual([sentTimeoutsMs, errors], [[null], []]);
});

test('a caller that has given up on the guard is told why, and nothing is proposed later', () => {
  const { clock, gate, sentTimeoutsMs, errors } = setUp();
  clock.advance(1_000_000);
  gate.update(() => false);
  assert.deepEqual(sentTimeoutsMs, []);
  assert.match(errors.join(), /has not yet confirmed that its writes are flushed/);
});
