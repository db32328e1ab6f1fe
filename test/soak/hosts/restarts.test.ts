/** The soak excuses a restart only if the step's fault explains it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { GuestHistory } from './guest-history.ts';
import {
  judgeRestarts,
  type Restarts,
  type SourceView,
  type VmReboots,
  wasCommittedTo,
} from './restarts.ts';
import { type Step, TAKES_HOST_DOWN } from './schedule.ts';
import { type Criterion, Verdict } from './verdict.ts';

const FAILED = ['no restart without a cause'];

/** The step's host is always b. */
function failuresOf(action: Step['action'], restarts: Partial<Restarts>): readonly Criterion[] {
  const verdict = new Verdict();
  judgeRestarts({ action, host: 'b' }, { agents: [], vms: [], ...restarts }, verdict);
  return verdict.failed;
}

function rebooted(lastHosts: readonly string[], more: Partial<VmReboots> = {}): Partial<Restarts> {
  return { vms: [{ name: 'web', isProtected: true, lastHosts, wasCommitted: false, ...more }] };
}

function view(owner: string, epoch: number, isFrozen = false): SourceView {
  return { isFrozen, ownership: { owner, epoch } };
}

test('an agent may restart only if it was killed or its host went down', () => {
  for (const action of ['agent kill', ...TAKES_HOST_DOWN] as const) {
    assert.deepEqual(failuresOf(action, { agents: ['b'] }), []);
    assert.deepEqual(failuresOf(action, { agents: ['a', 'b'] }), FAILED);
  }
  for (const action of ['libvirtd kill', 'partition', 'partition until failover', 'drain'] as const)
    assert.deepEqual(failuresOf(action, { agents: ['b'] }), FAILED);
});

test('a VM may boot once after its host went down, but not twice', () => {
  for (const action of TAKES_HOST_DOWN) {
    assert.deepEqual(failuresOf(action, rebooted(['b'])), []);
    assert.deepEqual(failuresOf(action, rebooted(['b', 'b'])), FAILED);
  }
});

test('a VM may not reboot while its host stays up', () => {
  for (const action of ['agent kill', 'libvirtd kill', 'partition', 'migration'] as const) {
    assert.deepEqual(failuresOf(action, rebooted([])), []);
    assert.deepEqual(failuresOf(action, rebooted(['b'], { wasCommitted: true })), FAILED);
  }
});

test('a long partition excuses one boot of a protected VM of that host, and of no other VM', () => {
  const action = 'partition until failover';
  assert.deepEqual(failuresOf(action, rebooted(['b'])), []);
  assert.deepEqual(failuresOf(action, rebooted(['b', 'a'])), FAILED);
  assert.deepEqual(failuresOf(action, rebooted(['a'])), FAILED);
  assert.deepEqual(failuresOf(action, rebooted(['b'], { isProtected: false })), FAILED);
});

test('a power cut excuses the reboot of a VM last seen elsewhere only if its migration to the failed host committed', () => {
  assert.deepEqual(failuresOf('power cut', rebooted(['a'])), FAILED);
  assert.deepEqual(failuresOf('power cut', rebooted(['a'], { wasCommitted: true })), []);
});

test('a migration counts as uncommitted if its destination goes down before the switchover, wherever the VM restarts', () => {
  for (const after of [view('a', 1), view('a', 5), view('b', 2)])
    assert.equal(wasCommittedTo('b', view('a', 1), after), false);
});

test('a migration counts as committed if its destination goes down during the switchover, unless it was aborted', () => {
  assert.equal(wasCommittedTo('b', view('a', 1, true), view('a', 1)), false);
  assert.equal(wasCommittedTo('b', view('a', 1, true), view('b', 2)), true);
  assert.equal(wasCommittedTo('b', view('a', 1, true), view('a', 3)), true);
});

test('a migration counts as committed if its destination already owns the VM when it goes down', () => {
  assert.equal(wasCommittedTo('b', view('b', 2), view('b', 2)), true);
  assert.equal(wasCommittedTo('b', view('b', 2, true), view('c', 3)), true);
});

test('each guest boot is recorded with the host on which the guest last ran before that boot', () => {
  const history = new GuestHistory('web', new Verdict());
  for (const line of ['boot 00000000', 'tick 00000001', 'tick 00000002'])
    history.receive('a', line);
  for (const line of ['tick 00000003', 'tick 00000004']) history.receive('b', line);
  for (const line of ['boot 00000004', 'tick 00000005', 'tick 00000006'])
    history.receive('a', line);
  assert.deepEqual(history.hostsBeforeBoots, [null, 'b']);
});
