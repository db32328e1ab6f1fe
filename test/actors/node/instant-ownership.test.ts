import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { OwnershipCommand } from '../../../src/ports/ownership/types.ts';
import { InstantOwnership } from './instant-ownership.ts';

const register: OwnershipCommand = { type: 'register', vm: 'vm1', host: 'a' };

test('hosts that share the in-memory ownership log see the same owner, and proposals complete asynchronously', () => {
  const deferred: (() => void)[] = [];
  const log = new InstantOwnership({ hosts: ['a', 'b'], defer: (run) => deferred.push(run) });
  const [a, b] = [log.portOf('a'), log.portOf('b')];
  const told: string[] = [];
  b.onChange((vm, now) => told.push(`${vm} ${now?.owner}`));
  let answer: unknown = null;
  a.propose([register], 1000, (outcome) => {
    answer = outcome;
  });
  assert.equal(answer, null);
  deferred.shift()?.();
  assert.deepEqual(answer, { ok: true, value: { ok: true, vm: b.get('vm1') } });
  assert.deepEqual(told, ['vm1 a']);
});

test('without a quorum, a proposal without a timeout waits and a proposal with a timeout fails', () => {
  const deferred: (() => void)[] = [];
  const log = new InstantOwnership({ hosts: ['a'], defer: (run) => deferred.push(run) });
  const run = (): void => {
    for (const one of deferred.splice(0)) one();
  };
  log.hasQuorum = false;
  const received: string[] = [];
  const port = log.portOf('a');
  port.propose([register], null, ({ ok }) => received.push(`patient ${ok}`));
  port.propose([register], 5, (outcome) => received.push(outcome.ok ? 'ok' : outcome.error.code));
  run();
  assert.deepEqual(received, ['ERR_DWCP_NO_QUORUM']);
  assert.equal(port.group().leader, null);
  log.hasQuorum = true;
  run();
  assert.deepEqual(received, ['ERR_DWCP_NO_QUORUM', 'patient true']);
});
